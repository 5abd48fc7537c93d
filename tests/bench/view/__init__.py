"""`bin/bench view`. `rows.py` has its cases."""
