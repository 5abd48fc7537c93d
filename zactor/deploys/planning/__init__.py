"""Decides what a change of a topology does, and whether it may go ahead. Begin with `plan.py`."""
