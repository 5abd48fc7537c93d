"""`bin/bench machines`. `rows.py` has its cases."""
