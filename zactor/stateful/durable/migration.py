"""Moves the state of a durable actor to the journal of the process that now runs the actor: the new *owner*.

A move concerns two folders, and no write changes both at once. To remove the old state first could lose the state in a
crash, and to copy first leaves two states. So each process lists the owned actors in the file `nodes`, each with a
generation, and the highest generation counts. A new owner copies the entries, syncs, and only then lists the actor with
the next generation.

No process writes into the folder of another process. The launcher ensures that an actor runs only once.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

import msgspec

from zactor.actor import Actor
from zactor.errors import Corrupt
from zactor.kernel.cell import Wait
from zactor.message import UNDECODABLE, encode
from zactor.stateful.durable.entries import NODE
from zactor.stateful.durable.journals import Batch, Journals, States, journals_in, read_journals
from zactor.storage.journal import Journal
from zactor.storage.length import LENGTH, length_in
from zactor.storage.statefolder import DURABLE
from zactor.world import List, Operation, Read, Sync

NODES = "nodes"

ATTEMPTS = 20
"""Attempts to read the journals of another process, which may be writing meanwhile."""


class _Claim(NamedTuple):
    generation: int
    owner: str


class Ownership:
    """Brings the states of actors into the journals of this process."""

    def __init__(self, store: Actor, journals: Journals) -> None:
        self._store = store
        self._journals = journals
        self._list = Journal(store.disk, NODES)
        self._own: dict[str, int] = {}

    async def recover(self) -> None:
        """Read the list of this process. Raises `Corrupt`."""
        self._own = generations_in(await self._list.recover())

    async def claim(self, names: Iterable[str]) -> None:
        """Become the owner of these actors, and drop the states of actors that have moved away. Raises `Corrupt`."""
        states = self._journals.states
        elsewhere = await self._elsewhere()
        batch: Batch = [(name, None) for name in elsewhere if name in states]
        for owner in sorted({elsewhere[name].owner for name, _ in batch}):
            await self._do(Sync(DURABLE, (f"{owner}/{NODES}",)))  # else a power failure could undo the move
        claimed: dict[str, int] = {}
        theirs: dict[str, States] = {"": states}  # by owner; "" is this process
        for name in names:
            generation, owner = elsewhere.get(name, (self._own.get(name, 0), ""))
            if owner not in theirs:
                theirs[owner] = await self._states_of(owner)
            if generation and NODE not in theirs[owner].get(name, ()):
                whose = f" of {owner}" if owner else ""
                raise Corrupt(
                    f"cannot load a durable actor: the stored state of {name} is missing in the journals{whose}"
                )
            if owner:
                batch.append((name, theirs[owner][name]))
                claimed[name] = generation + 1
                self._store.log.info("state_moved", actor=name, before=owner)
            elif not generation:  # the first start of this actor
                batch.append((name, {NODE: True}))
                claimed[name] = 1
        if batch:
            await self._journals.write(batch)
        if claimed:
            await self._journals.append(self._list, encode(claimed))
            self._own |= claimed

    async def _elsewhere(self) -> dict[str, _Claim]:
        """Return the highest claim to each actor that another process owns."""
        _, _, own = self._store._cell.folder.rpartition("/")
        found: dict[str, _Claim] = {}
        for owner in await self._do(List(DURABLE, "")):
            if owner != own:
                for name, generation in generations_in(await self._list_of(owner)).items():
                    highest = found[name].generation if name in found else self._own.get(name, 0)
                    if generation > highest:
                        found[name] = _Claim(generation, owner)
        return found

    async def _states_of(self, owner: str) -> States:
        problem = Corrupt(f"cannot read the journals of {owner}: they changed during each attempt")
        for _ in range(ATTEMPTS):
            states: States = {}
            known = length_in(await self._do(Read(DURABLE, f"{owner}/{LENGTH}", 0, -1)))
            files = journals_in(await self._do(List(DURABLE, owner)))
            contents = {file: await self._do(Read(DURABLE, f"{owner}/{file}", 0, -1)) for file in files}
            try:
                read_journals(contents, known, states, f"../{owner}/")
            except Corrupt as found:
                problem = found
                continue
            if files == journals_in(await self._do(List(DURABLE, owner))):
                return states
        raise problem

    async def _list_of(self, owner: str) -> list[bytes]:
        content = await self._do(Read(DURABLE, f"{owner}/{NODES}", 0, -1))
        try:
            return Journal(self._store.disk, NODES).records_in(content, is_closed=False)
        except Corrupt as problem:
            raise Corrupt(f"../{owner}/{problem}") from None

    def _do(self, operation: Operation) -> Wait:
        cell = self._store._cell
        return cell.kernel.waits.operate(cell, operation, None)


def generations_in(records: list[bytes]) -> dict[str, int]:
    """Return the generation of each actor in the records of a list `nodes`. Raises `Corrupt`."""
    found: dict[str, int] = {}
    try:
        for record in records:
            found |= msgspec.msgpack.decode(record, type=dict[str, int])
    except UNDECODABLE as problem:
        raise Corrupt(f"a record in the state file `{NODES}` cannot be read: {problem}") from None
    return found
