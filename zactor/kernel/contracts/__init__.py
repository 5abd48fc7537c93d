"""Contracts describe a node's messages for callers that lack the classes, and send JSON or maps of msgpack.

`describe.py` makes the contracts of `model.py`, with the JSON Schemas of `schemas.py`. `inputs.py` turns a caller's
fields into a message, and `outputs.py` turns an answer into plain values.
"""
