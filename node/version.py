VERSION = "0.7.0.dev0"
