"""`bin/bench pool`. `rows.py` has its cases."""
