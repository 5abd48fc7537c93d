"""`bin/bench logs`. `rows.py` has its cases."""
