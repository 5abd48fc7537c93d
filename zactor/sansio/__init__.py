"""Sans-I/O: the effects that a pure core returns, and the shell that carries them out in an actor."""

__wire__ = "zactor"
