"""Reads a command line: its flags, the topology and the run that it means, and the fields of a message."""
