"""Releases: the accepted code and topology, kept beside the state. See `../README.md`."""
