"""Delivery of messages to mailboxes and other processes, with back-pressure. Begin with `mailroom.py`."""

__wire__ = "kernel"
