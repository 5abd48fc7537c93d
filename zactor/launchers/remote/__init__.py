"""Processes on other hosts: the agent there, the connection to it, and the files that it needs."""
