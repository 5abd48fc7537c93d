"""`bin/bench ptp`. `rows.py` has its cases."""
