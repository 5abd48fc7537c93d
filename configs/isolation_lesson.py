"""The store and the clients of isolation-lesson.yaml. The store keeps lists, and gives snapshot isolation."""

from __future__ import annotations

import json

from zactor import Actor, Journal, Ref, method
from zactor.judges import TransactionAborted, TransactionStep, TransactionWorkload


class Store(Actor):
    """Numbers its commits, and keeps the number with each value. A snapshot is the number of a commit.

    With `checks_reads`, a transaction also aborts if a key that it has only read has changed.
    """

    checks_reads: bool = False

    async def on_start(self) -> None:
        self.commits = 0
        self.lists: dict[str, list[tuple[int, int]]] = {}  # by key: the number of a commit, and its value
        self.journal = Journal(self.disk, "commits")
        for record in await self.journal.open():
            self.apply(json.loads(record))

    def apply(self, appends: list[tuple[str, int]]) -> None:
        self.commits += 1
        for key, value in appends:
            self.lists.setdefault(key, []).append((self.commits, value))

    @method
    def begin(self) -> int:
        """Return a snapshot with all commits so far."""
        return self.commits

    @method
    def read(self, key: str, snapshot: int) -> list[int]:
        return [value for commit, value in self.lists.get(key, []) if commit <= snapshot]

    @method
    async def commit(self, snapshot: int, appends: list[tuple[str, int]], read_keys: list[str]) -> None:
        """Commit the appends, unless another transaction has changed one of their keys: the first committer wins."""
        checked_keys = [key for key, _ in appends] + (read_keys if self.checks_reads else [])
        for key in checked_keys:
            if any(commit > snapshot for commit, _ in self.lists.get(key, [])):
                raise TransactionAborted(f"{key} has changed since the snapshot")
        await self.journal.save(json.dumps(appends).encode())
        self.apply(appends)


class User(TransactionWorkload):
    """Reads from one snapshot, keeps its appends to itself, and sends them all with the commit."""

    store: Ref[Store]

    async def transact(self, steps: list[TransactionStep]) -> list[list[int]]:
        snapshot = await self.ask(self.store, Store.begin(), timeout_s=1.0)
        appends: list[tuple[str, int]] = []
        lists = []
        for step in steps:
            if step.value is None:
                committed = await self.ask(self.store, Store.read(step.key, snapshot), timeout_s=1.0)
                lists.append(committed + [value for key, value in appends if key == step.key])
            else:
                appends.append((step.key, step.value))
        if appends:
            read_keys = [step.key for step in steps if step.value is None]
            await self.ask(self.store, Store.commit(snapshot, appends, read_keys), timeout_s=1.0)
        return lists
