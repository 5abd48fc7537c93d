"""Finds and shows how the attributes of an actor change."""
