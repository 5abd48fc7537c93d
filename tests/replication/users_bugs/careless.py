"""The key-value store with slips that users make in state machines, for the trials of users' bugs.

Each slip is one after which a group must go on. A bug that halts a peer is a violation for `raft.is_safe`.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator, Sequence

from nodes.kv.store import Store
from zactor import Entry


class CarelessStore(Store):
    """A store that yields its answers and its snapshot, has a digest with a sign, and raises now and then."""

    def apply(self, entries: Sequence[Entry]) -> Iterator[bytes]:  # type: ignore[override]
        """Yield the answers, in the place of a list."""
        yield from super().apply(entries)

    def snapshot(self) -> Generator[bytes]:
        """Read each part from the state as it is when that part is asked for. Some snapshots fail after a part."""
        for place in range(len(list(super().snapshot()))):
            if place and self.revision % 7 == 0:
                raise KeyError(self.revision)
            yield list(super().snapshot())[place]

    def digest(self) -> int:
        """Return a number below 0, as `hash` may."""
        return -super().digest()

    def unwatch(self, token: int) -> None:
        """Raise after the work is done."""
        super().unwatch(token)
        raise KeyError(token)
