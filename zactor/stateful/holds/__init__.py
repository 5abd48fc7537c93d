"""The due work of durable nodes, for `zactor hold list`."""
