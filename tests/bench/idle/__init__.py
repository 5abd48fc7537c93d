"""The benchmark of idle topologies and clients."""
