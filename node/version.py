VERSION = "0.17.0.dev0"
