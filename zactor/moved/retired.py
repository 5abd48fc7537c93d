"""Constants that only programs written against 0.1.0 use."""

FOREVER_S = 86_400.0

POLL_S = 0.01
POLL_S_MAX = 0.5
"""The pauses of a put between two polls for a slow answer. It now waits without polling."""

SHUT_OUT = ""
NOWHERE = -1
"""Two marks of the transport by TCP."""
