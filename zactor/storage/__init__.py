"""Storage: an actor's disk, journals, state folders, and files that survive a power failure."""
