"""`bin/bench time`. `rows.py` has its cases."""
