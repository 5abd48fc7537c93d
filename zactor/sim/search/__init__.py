"""The search of a seed: its long run, and then short runs in a storm of aimed faults. Begin with `seed.py`."""
