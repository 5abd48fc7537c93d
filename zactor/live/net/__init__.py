"""The network of a live process: ZeroMQ by Unix sockets and TCP, keys, and tunnels."""
