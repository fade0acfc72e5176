VERSION = "0.16.0.dev0"
