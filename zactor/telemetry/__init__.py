"""Trace context, spans and failure records for the tools of others. `README.md` has the design."""
