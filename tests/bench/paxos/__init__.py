"""`bin/bench paxos`. `rows.py` has its cases."""
