"""`bin/bench balancer`. `rows.py` has its cases."""
