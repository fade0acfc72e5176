"""The media types of request bodies."""

JSON = "application/json"
NDJSON = "application/x-ndjson"
OCTETS = "application/octet-stream"
