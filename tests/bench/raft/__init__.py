"""`bin/bench raft`. `rows.py` has its cases."""
