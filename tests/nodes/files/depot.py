"""A repair planner with a namespace and file servers, which a test drives event by event."""

from __future__ import annotations

import msgspec
import pytest

from nodes.files import operations as op
from nodes.files.messages import chunk_id
from nodes.files.metaserver.actions import Copy, relocation
from tests.nodes.files.test_repair_planner import USER, Yard

A, B, C, D = (f"store/{number}" for number in range(4))


class Depot(Yard):
    """A yard in which the test chooses the servers of each chunk."""

    def put_on(self, *names: str, size: int = 100) -> op.Chunk:
        chunk = self.put(size=size)
        self.change(relocation(chunk, names).change)
        self.namespace.events()
        for name in chunk.servers:
            del self.stores[name].held[chunk.chunk]
        for name in names:
            self.stores[name].held[chunk.chunk] = (size, chunk.crc)
        return self.chunk(chunk.chunk)

    def unused_inodes(self, count: int = 1) -> int:
        """Use up inodes for files without chunks, and return the first."""
        return self.change(*[op.Create("/empty", replace=True)] * count, session=USER)[0].inode

    def garbage_on(self, name: str) -> int:
        number = chunk_id(self.unused_inodes(), 0)
        self.stores[name].held[number] = (1, 1)
        return number

    def damage(self, name: str, *chunks: op.Chunk) -> None:
        for chunk in chunks:
            del self.stores[name].held[chunk.chunk]
            self.stores[name].damaged[chunk.chunk] = None
        self.survey(name)

    def compare(self, name: str) -> None:
        """Let two surveys show the same difference, so that a comparison begins."""
        self.survey(name)
        self.survey(name)

    def bring_back(self, name: str, *, is_behind: bool = False) -> None:
        self.stores[name].is_up = True
        inventory = msgspec.structs.replace(self.stores[name].inventory(), is_behind=is_behind)
        self.take(self.keeper.on_inventory(name, inventory, self.now_ns))

    def scans(self, seconds: float = 0.0) -> bool:
        """Let time pass, do all work, and return whether a scan of several steps has begun."""
        self.tick(seconds)
        is_busy = self.keeper.is_busy
        self.settle()
        return is_busy

    def copies(self) -> list[tuple[str, int]]:
        return [(each.server, each.chunk.chunk) for each in self.todo if isinstance(each, Copy)]

    def reasons(self) -> list[str]:
        return [fields["because"] for fields in self.events("chunk_copied")]


@pytest.fixture
def depot() -> Depot:
    return Depot()
