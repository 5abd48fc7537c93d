"""`bin/bench remote`. `rows.py` has its cases."""
