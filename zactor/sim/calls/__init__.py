"""Runs the calls, the thread functions and the steps of actors in virtual time."""
