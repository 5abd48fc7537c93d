"""Keeps simulated code from the real clock, from real chance, and from the real world. Begin with `escapes.py`."""
