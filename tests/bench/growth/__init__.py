"""`bin/bench growth`. `rows.py` has its cases."""
