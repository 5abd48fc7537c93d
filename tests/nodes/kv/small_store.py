"""Applies several changes to a store together, and reads what a watch gets."""

from __future__ import annotations

from typing import Any

from nodes.kv import operations as op
from tests.nodes.kv.machine import Machine
from zactor.message import encode


def together(machine: Machine, keys: bytes, value: bytes = b"") -> int:
    """Put a key for each of these bytes, in one revision, and return it."""
    return machine.do(op.Transaction(success=tuple(op.Put(bytes([key]), value) for key in keys))).revision


def watched(machine: Machine, start: int, received: int | None = None) -> tuple[Any, bytes]:
    """Return the revision of the answer to a watch of all keys, or whether a part has `more`; and its keys."""
    answer = op.decode_changes(machine.store.watch(1, encode(op.WatchFrom(b"", b"", start, received))))
    keys = b"".join(item.key for item in answer.items)
    return answer.more if isinstance(answer, op.RevisionPart) else answer.revision, keys
