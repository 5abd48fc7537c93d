"""The account of a run: all that has gone wrong in it, and that nothing explains. See README.md."""
