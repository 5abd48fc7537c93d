"""The seam by which launchers and processes handle the stored states of durable actors.

The state of a plain node is a folder, which the core moves without reading. The durable actors of a process share the
journals of one *home*, a folder in `DURABLE`. So only the platform can take one actor's state out of a home.

Most topologies have no durable actors. `homes_in` therefore asks the seam only if the folder `DURABLE` exists. If the
folder exists and the platform is missing, that is an error: a save must never leave out a state without a word.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple, Protocol, TypeAlias

from zactor.message import Message
from zactor.seams import Seam
from zactor.storage.statefolder import DURABLE

FolderAside: TypeAlias = Callable[[str], Path]
"""Returns a new folder for a copy of the state of the named actor, which is about to be replaced."""


class DurableHome(NamedTuple):
    """The folder, below `state`, whose journals have a durable actor's state. A later state has a higher generation."""

    folder: str
    generation: int


class DurableStates(Protocol):
    """Reads and changes the stored states of durable actors below `state`. The methods raise OSError and `Corrupt`.

    The actors of a change do not run meanwhile. Each change can be interrupted and done again.
    """

    def homes(self, state: Path) -> dict[str, DurableHome]:
        """Return the folder of journals that has each durable actor's state. A damaged folder lists no actor."""

    def is_listed(self, state: Path, folder: str, name: str) -> bool:
        """Return whether `folder` or another folder of journals has an actor's state. True if `folder` is damaged."""

    def is_damaged(self, state: Path, folder: str) -> bool:
        """Return whether the list of the actors in a folder of journals cannot be read."""

    def stored_class(self, state: Path, name: str) -> tuple[str, int] | None:
        """Return the name and the version of the class that wrote an actor's state, if the state has them."""

    def remove(self, state: Path, names: tuple[str, ...], generation: int = 0) -> None:
        """Mark the states of these durable actors as gone, in a new generation unless one is given."""

    def rename(self, state: Path, renames: Mapping[str, str], actors: Sequence[str], aside: FolderAside) -> None:
        """Rename the stored states of those `actors` that `renames` has, and the senders and receivers in all."""

    def export(self, state: Path, names: Sequence[str]) -> bytes:
        """Return the states of these actors, for `receive` in another place."""

    def receive(self, state: Path, exported: bytes, aside: FolderAside) -> dict[str, DurableHome]:
        """Store the states of an `export` below `state`, and return the new home of each."""

    def write_first_copy(self, state: Path, name: str, folder: Path) -> None:
        """Write a durable actor's state into the folder of its first copy, without a sync. The old state stays."""

    def adoption(self) -> Message[None]:
        """Return the request that a running actor accept its state, although a peer may know a later state."""


DURABLE_STATES: Seam[DurableStates] = Seam("durable_states")


def durable_states() -> DurableStates:
    """Return the platform's access to the stored states of durable actors. Raises `UserError` without the platform."""
    return DURABLE_STATES.get("the stored state of a durable actor")


def homes_in(state: Path) -> dict[str, DurableHome]:
    """Return the folder of journals that has each durable actor's state, below a topology's folder `state`."""
    return durable_states().homes(state) if (state / DURABLE).is_dir() else {}
