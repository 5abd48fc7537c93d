"""`bin/bench kernel`. `rows.py` has its cases."""
