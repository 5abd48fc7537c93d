"""The same counter as a typed machine and on bytes, and a typed machine with a large state."""

import os
from collections.abc import Sequence

import msgspec

from zactor import Entry, Machine, Refused, method, query

LIMIT = 1 << 60


class Typed(Machine):
    limit: int = LIMIT
    total = 0

    @method
    def add(self, amount: int) -> int:
        if self.total + amount > self.limit:
            raise Refused("over the limit")
        self.total += amount
        return self.total


class OnBytes:
    def __init__(self) -> None:
        self.total = 0

    def apply(self, entries: Sequence[Entry]) -> list[bytes]:
        return [self.add(entry.body) for entry in entries]

    def add(self, body: bytes) -> bytes:
        if not body.isdigit() or self.total + int(body) > LIMIT:
            return b"refused"
        self.total += int(body)
        return b"%d" % self.total

    def query(self, _body):
        return b"%d" % self.total

    def snapshot(self):
        return [b"%d" % self.total]

    def restore(self, parts):
        self.total = int(b"".join(parts))

    def digest(self):
        return self.total

    def end_session(self, _session):
        pass

    def events(self):
        return []


class Item(msgspec.Struct):
    value: str
    revision: int


class Large(Machine):
    items = {}  # noqa: RUF012

    @method
    def fill(self, first: int, count: int, size: int, as_objects: bool) -> None:
        for number in range(first, first + count):
            value = f"{number:{size}d}"
            self.items[f"key {number}"] = Item(value, 1) if as_objects else value

    @method
    def plant(self, number: int, pid: int) -> None:
        """Change an item in only one process."""
        if os.getpid() == pid:
            self.items[f"key {number}"] = "planted"

    @query
    def count(self) -> int:
        return len(self.items)
