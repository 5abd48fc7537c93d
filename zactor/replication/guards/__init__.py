"""Finds the bugs of a user's state machine: exceptions, and states or results that differ between peers."""
