"""Watches a live process: its vital signs, early warnings, and a loop that is blocked."""
