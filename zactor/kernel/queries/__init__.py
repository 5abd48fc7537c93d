"""Questions that a kernel answers without an actor, for `ps`, balancers and clients."""

__wire__ = "kernel"
