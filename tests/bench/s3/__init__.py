"""`bin/bench s3`. `rows.py` has its cases."""
