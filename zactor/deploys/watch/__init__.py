"""Notices the saved files of a project, for `up --watch`."""
