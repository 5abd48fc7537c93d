"""`bin/bench gateway`. `rows.py` has its cases."""
