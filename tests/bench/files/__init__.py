"""`bin/bench files`. `rows.py` has its cases."""
