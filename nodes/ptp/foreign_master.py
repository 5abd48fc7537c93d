"""The masters that a port knows (IEEE 1588-2019, 9.3.2). One `Announce` alone does not qualify a master."""

from __future__ import annotations

from collections import deque

from .messages import SEQUENCE_MAX, Announce, PortIdentity

WINDOW, THRESHOLD = 4, 2
"""A master qualifies by `THRESHOLD` announcements within `WINDOW` of its intervals (9.3.2.4.5)."""

STEPS_MAX = 254
"""A master that is farther away from its grandmaster never qualifies (9.3.2.5)."""

MASTERS_MAX = 64
"""A port remembers so many masters; for one more the oldest is forgotten. The standard wants at least 5."""


class ForeignMasters:
    """The masters of one port. `sources`: the sender of each. Times are nanoseconds of a clock that never goes back."""

    def __init__(self) -> None:
        self._received: dict[PortIdentity, deque[tuple[int, Announce]]] = {}
        self.sources: dict[PortIdentity, str] = {}

    def add(self, announce: Announce, source: str, now_ns: int) -> str:
        """Remember an `Announce`. Returns the reason if it is ignored, else ""."""
        identity = announce.source
        received = self._received.get(identity)
        if received is None:
            if len(self._received) >= MASTERS_MAX:
                self.forget(next(iter(self._received)))
            received = self._received[identity] = deque(maxlen=THRESHOLD)
        is_rare = bool(received) and received[-1][0] < now_ns - _window_ns(announce)
        if self.sources.setdefault(identity, source) != source:
            if not is_rare:
                return "two masters of one identity (7.5.2)"
            self.sources[identity] = source
        if received and not is_rare and _is_overtaken(announce, received[-1][1]):
            last_ns, last = received[-1]
            received[-1], announce = (last_ns, announce), last
        received.append((now_ns, announce))
        return "a master that announces too rarely (9.3.2.5)" if is_rare else ""

    def qualified(self, now_ns: int) -> list[Announce]:
        """Return the last announcement of each master that qualifies now."""
        found = []
        for received in self._received.values():
            _, last = received[-1]
            if (
                len(received) == THRESHOLD
                and received[0][0] >= now_ns - _window_ns(last)
                and last.steps_removed <= STEPS_MAX
            ):
                found.append(last)
        return found

    def last(self, source: PortIdentity) -> Announce:
        """The latest announcement of a master by its number, even if an older one came after it."""
        return self._received[source][-1][1]

    def forget(self, source: PortIdentity) -> None:
        """Forget a master that was silent for too long."""
        self._received.pop(source, None)
        self.sources.pop(source, None)


def _is_overtaken(announce: Announce, last: Announce) -> bool:
    """Whether it was sent shortly before the last one. A larger gap means that the master was started again."""
    return 0 < (last.sequence - announce.sequence) % SEQUENCE_MAX <= WINDOW


def _window_ns(announce: Announce) -> int:
    return WINDOW * int(1_000_000_000 * 2.0**announce.interval)
