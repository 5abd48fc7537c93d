"""The metadata server: the namespace on Raft, and the leader's care for copies. Begin with `namespace`."""

__wire__ = "files"
