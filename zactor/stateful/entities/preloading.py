"""Imports the code that runs shards into a fork server, so that its processes need not import that code each."""

from __future__ import annotations

import importlib

from zactor.live.prepared import SHARD_CODE

MODULES = ("nodes.entities", "zactor.stateful.durable.kinds", "zactor.stateful.entities.runtime")


@SHARD_CODE.provider
def preload() -> None:
    """Import the modules that each process with shards needs."""
    for module in MODULES:
        importlib.import_module(module)
