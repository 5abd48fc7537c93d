"""The ctimes that a mount has shown for its changes before it stored them.

The metadata server sets the ctime at the store. But git notes what fstat(2) shows before the `close`, and takes a file
with another ctime for modified. So the mount goes on showing that time, until the file is changed again.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import NamedTuple

from msgspec.structs import replace

from ..operations import Stat

FILES_MAX = 200_000
"""The most files whose time is remembered, in about 50 MB. The file that was stored first is forgotten first."""


class _Times(NamedTuple):
    stored_ns: int
    shown_ns: int


class ChangeTimes:
    """The ctimes of the files that one mount has stored."""

    def __init__(self) -> None:
        self._times: OrderedDict[int, _Times] = OrderedDict()  # by id

    def note(self, stored: Stat, shown_ns: int) -> None:
        """Remember the ctime that was shown for the changes whose store has had the outcome `stored`."""
        self._times[stored.id] = _Times(stored.ctime_ns, shown_ns)
        self._times.move_to_end(stored.id)
        if len(self._times) > FILES_MAX:
            self._times.popitem(last=False)

    def shown(self, stat: Stat) -> Stat:
        """Return a `Stat` of the servers with the ctime that the mount shows."""
        times = self._times.get(stat.id)
        if times is None or times.stored_ns != stat.ctime_ns:
            return stat
        return replace(stat, ctime_ns=times.shown_ns)
