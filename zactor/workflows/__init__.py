"""Workflows: coroutines that outlive crashes, since they are run again from a history. The README has the design."""
