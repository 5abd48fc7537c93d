"""`up --watch`: `files.py` notices saves, `watcher.py` starts a process for each, and `reload.py` is that process."""
