"""A state machine without state, for nodes that are only acceptors."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from zactor.errors import Refused
from zactor.replication.statemachine import Entry


class EmptyMachine:
    """A state machine that ignores all chosen values."""

    def apply(self, entries: Sequence[Entry]) -> list[bytes]:
        """Ignore the entries. Return an empty answer to each."""
        return [b""] * len(entries)

    def end_session(self, session: int) -> None:
        """Do nothing: this machine has no sessions."""

    def query(self, body: bytes) -> bytes:  # noqa: ARG002
        """Refuse the query: raises `Refused`."""
        raise Refused("an acceptor has no state; ask a replica")

    def events(self) -> list[object]:
        """Return no events."""
        return []

    def snapshot(self) -> Iterator[bytes]:
        """Yield no parts."""
        yield from ()

    def restore(self, parts: Iterable[bytes]) -> None:
        """Do nothing: there is no state to load."""

    def digest(self) -> int:
        """Return the same digest always."""
        return 0


Nothing = EmptyMachine  # the former name, which programs may import
