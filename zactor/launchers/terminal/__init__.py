"""Shows what the users' code prints, logs and raises on the terminal of the launcher. Begin with `node_output.py`."""
