"""Brings new code and a changed topology to running processes, and takes them back. Begin with `README.md`."""
