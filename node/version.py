VERSION = "0.15.0.dev0"
