"""Topologies, from the file to the processes.

`source` reads YAML into a tree in which each key and value has its place. `read` makes the typed model of `model` from
it. `check` compares the model with the kinds that it names, and `placement` decides which process runs which actors.
All of them add to one report of `diagnostics`, so that all errors of a file are shown at once. Start at `read.load`.
"""
