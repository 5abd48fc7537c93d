"""The parts of the commands `save` and `restore`."""
