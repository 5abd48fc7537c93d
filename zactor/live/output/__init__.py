"""What a live process writes: its log file, what its nodes print, and its spans."""
