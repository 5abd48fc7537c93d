"""The launcher's part in a change: finds the differences, asks the kinds, and restarts processes in turns."""
