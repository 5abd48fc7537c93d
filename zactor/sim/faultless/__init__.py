"""The run without faults of a seed, whose rules need no judge. Begin with `course.py`."""
