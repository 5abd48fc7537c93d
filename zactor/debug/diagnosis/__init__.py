"""Finds what is wrong in a topology, for `zactor why`: `facts.py`, then `findings.py`, then `causes.py`."""
