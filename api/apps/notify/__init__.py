"""The destinations of alerts over HTTP. In the registry, fields and routes, each is called a rule."""
