"""Runs unchanged asyncio programs in a simulation. Begin with `actor.py`, and then read `loop.py` and `network.py`."""
