"""The gateway for plain ZeroMQ: `actor.py` is the node, `protocol.py` its messages, and `server.py` serves them."""
