"""Clients of a running topology, and the servers that gateways run beside their actors. Begin with `blocking`."""
