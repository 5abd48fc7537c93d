"""The ports of actors, for programs that speak plain ZeroMQ or UDP. Begin with `ports.py`."""
