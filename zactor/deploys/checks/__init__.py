"""Finds new code, and checks its imports and messages before that code runs. See `../README.md`."""
