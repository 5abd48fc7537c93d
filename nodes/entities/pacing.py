"""The shards of one process take turns to commit: one in each pass of the kernel, in the order in which they asked.

Each commit costs a sync, and with copies some messages. A busy process touches most of its shards in every pass. If
they all committed each time, each commit would have one or two messages, and the process would mostly wait for its
disk. In turns, the others keep their records open meanwhile. A process with little to do makes its passes at once.

A shard that gets records during a commit rests for as long as that commit took. Else its callers would form two
groups that take turns for ever, and each commit would have half of them. A single caller never meets a rest.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING
from weakref import WeakKeyDictionary

from zactor.stateful.entities.store import ShardRuntime

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

REST_NS_MAX = 20_000_000
"""The longest rest of a shard. A commit that takes longer has waited for a distant copy, or for a stalled disk."""


def rest(kernel: Kernel, began_ns: int, commit: Callable[[], None]) -> None:
    """Call `commit` after the rest that follows on a commit, outside of all turns."""
    kernel.waits.at(kernel.now_ns + 1 + min(kernel.now_ns - began_ns, REST_NS_MAX), commit)


class CommitPacer:
    """The queue of the shards that want to commit."""

    def __init__(self) -> None:
        self._waiting: deque[Callable[[], None]] = deque()
        self._last_ns = -1  # the time of the turn or pass in which the last one began

    def ask(self, kernel: Kernel, on_turn: Callable[[], None]) -> bool:
        """Return whether a shard may commit now. If not, `on_turn` is called in a later pass, outside of all turns."""
        if not self._waiting and kernel.now_ns != self._last_ns:
            self._last_ns = kernel.now_ns
            return True
        if not self._waiting:
            self._plan(kernel)
        self._waiting.append(on_turn)
        return False

    def _plan(self, kernel: Kernel) -> None:
        kernel.waits.at(kernel.now_ns + 1, lambda: self._release(kernel))

    def _release(self, kernel: Kernel) -> None:
        self._last_ns = kernel.now_ns
        self._waiting.popleft()()
        if self._waiting:
            self._plan(kernel)


_PACERS: WeakKeyDictionary[ShardRuntime, CommitPacer] = WeakKeyDictionary()


def pacer_of(runtime: ShardRuntime) -> CommitPacer:
    """Return the pacer that the copies of a runtime share."""
    return _PACERS.setdefault(runtime, CommitPacer())
