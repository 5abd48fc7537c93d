"""`bin/bench durable`. `rows.py` has its cases."""
