"""Values and their forms: on the wire, in a durable state, in YAML and in JSON. See the README."""
