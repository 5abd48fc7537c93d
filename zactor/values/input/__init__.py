"""Converts what people and other programs write, such as YAML, JSON and arguments, to declared types."""
