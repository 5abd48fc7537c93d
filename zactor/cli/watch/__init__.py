"""`up --watch`: `watcher.py` starts a process for each save, and `reload.py` is that process."""
