"""`bin/bench sim`. `rows.py` has its cases."""
