"""Answers the seam `durable_states`: the states of single actors, for launchers that move, rename and discard them.

`zactor.storage.durable_states` describes the methods, and `homefiles.py` has the format.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

import msgspec

from zactor.message import Message, encode
from zactor.stateful.durable import homefiles
from zactor.stateful.durable.entries import CLASS
from zactor.stateful.durable.journals import States
from zactor.stateful.durable.messages import AdoptState
from zactor.storage.durable_states import DURABLE_STATES, DurableHome, FolderAside


class _StatesInHomes:
    def homes(self, state: Path) -> dict[str, DurableHome]:
        listed = homefiles.listed(state)
        return {name: DurableHome(home.folder, home.generation) for name, home in listed.items() if not home.has_left}

    def is_listed(self, state: Path, folder: str, name: str) -> bool:
        return homefiles.is_listed(state, folder, name)

    def is_damaged(self, state: Path, folder: str) -> bool:
        return homefiles.is_damaged(state, folder)

    def stored_class(self, state: Path, name: str) -> tuple[str, int] | None:
        stored: tuple[str, int] | None = _read(state, [name])[name].get(CLASS)
        return stored

    def remove(self, state: Path, names: tuple[str, ...], generation: int = 0) -> None:
        homefiles.write_home(state, {}, names, generation=generation)

    def rename(self, state: Path, renames: Mapping[str, str], actors: Sequence[str], aside: FolderAside) -> None:
        before = _read(state, actors)
        changed: States = {}
        for name, entries in before.items():
            after = homefiles.renamed(entries, renames)
            if name in renames or after != entries:
                changed[renames.get(name, name)] = after
        if changed:
            old_names = tuple(name for name in before if name in renames)
            _put_aside(state, [renames[name] for name in old_names], aside)
            homefiles.write_home(state, changed, old_names)

    def export(self, state: Path, names: Sequence[str]) -> bytes:
        homes = self.homes(state)
        generation = max(homes[name].generation for name in names)
        return encode((generation, _read(state, names)))

    def receive(self, state: Path, exported: bytes, aside: FolderAside) -> dict[str, DurableHome]:
        generation, states = msgspec.msgpack.decode(exported)
        _put_aside(state, states, aside)
        # One generation stays free, by which the former place lists the actors as gone.
        folder = homefiles.write_home(state, states, above=generation + 1)
        listed = homefiles.listed(state)
        return {name: DurableHome(folder, listed[name].generation) for name in states}

    def write_first_copy(self, state: Path, name: str, folder: Path) -> None:
        from zactor.stateful.entities.shard_files import write_imported  # most processes never load it

        write_imported(folder, _read(state, [name])[name])

    def adoption(self) -> Message[None]:
        return AdoptState()


STATES = DURABLE_STATES.provider(_StatesInHomes())


def _read(state: Path, names: Iterable[str]) -> States:
    """Return the entries of those of the named actors that have a state here."""
    listed = homefiles.listed(state)
    homes = {name: listed[name] for name in names if name in listed and not listed[name].has_left}
    return homefiles.read_states(state, homes)


def _put_aside(state: Path, names: Iterable[str], aside: FolderAside) -> None:
    """Keep a copy of the states of these actors, which are about to be replaced."""
    if states := _read(state, names):
        homefiles.write_home(aside(next(iter(states))), states)
