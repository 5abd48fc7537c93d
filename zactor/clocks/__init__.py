"""Clocks: what time it is, how wrong that can be, and stamps that follow causality."""

__wire__ = "zactor"
