"""`bin/bench entities`. `rows.py` has its cases."""
