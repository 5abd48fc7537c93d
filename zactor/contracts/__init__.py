"""Contracts: the messages of a node as callers without its classes see them, in JSON or in maps of msgpack."""
