"""`bin/bench starts`. `rows.py` has its cases."""
