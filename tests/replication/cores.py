"""The part of a group of pure cores that the tests of Raft and Paxos share: virtual time, syncs, delivery and kills."""

from __future__ import annotations

import heapq
from collections.abc import Callable
from random import Random
from typing import Any

from zactor.message import Message

MS = 1_000_000


class CoreGroup:
    """Peers in virtual time. `sync_ns`: how long a save takes; `delay_ns` gives how long a message does, or None.

    A subclass fills `peers`, and has `_settle`, which carries out the actions of a core, and `_send`.
    """

    peers: dict[str, Any]

    def __init__(self, seed: int, settings: Any) -> None:
        self.rng = Random(seed)
        self.settings = settings
        self.now_ns = self.events = 0
        self.sync_ns: Callable[[], int] = lambda: 100_000
        self.delay_ns: Callable[[str, str], int | None] = lambda _source, _target: 50_000
        self.cuts: set[tuple[str, str]] = set()
        self.sent: list[tuple[str, str, Message[None]]] = []
        self._queue: list[tuple[int, int, Callable[[], None]]] = []

    def _take(self, peer: Any, save: Any) -> None:
        peer.disk.take(save)

    def kill(self, name: str) -> None:
        """What was not synced is lost, but for a part from the oldest on."""
        peer = self.peers[name]
        kept = self.rng.randrange(len(peer.saves) + 1)
        for save, _ in peer.saves[:kept]:
            self._take(peer, save)
        peer.core, peer.saves = None, []
        peer.life += 1

    def core(self, name: str) -> Any:
        core = self.peers[name].core
        assert core is not None, f"{name} is down"
        return core

    def do(self, name: str, what: Callable[[Any], Any]) -> Any:
        answer = what(self.core(name))
        self._settle(self.peers[name])
        return answer

    def run(self, milliseconds: float) -> None:
        end_ns = self.now_ns + int(milliseconds * MS)
        while self._queue and self._queue[0][0] <= end_ns:
            self.now_ns, _, work = heapq.heappop(self._queue)
            work()
        self.now_ns = end_ns

    def run_until(self, condition: Callable[[], Any], milliseconds: float = 5_000) -> None:
        end_ns = self.now_ns + int(milliseconds * MS)
        while not condition():
            assert self._queue, "nothing happens any more"
            assert self._queue[0][0] <= end_ns, "it did not come to that"
            self.now_ns, _, work = heapq.heappop(self._queue)
            work()

    def _at(self, delay_ns: int, work: Callable[[], None]) -> None:
        self.events += 1
        heapq.heappush(self._queue, (self.now_ns + delay_ns, self.events, work))

    def _syncer(self, peer: Any) -> Callable[[], None]:
        life = peer.life

        def synced() -> None:
            if peer.life != life or peer.core is None:
                return
            save, after = peer.saves.pop(0)
            self._take(peer, save)
            peer.core.persisted(save.number)
            for target, message in after:
                self._send(peer.name, target, message)
            self._settle(peer)

        return synced

    def _deliver(self, source: str, target: str, message: Message[None]) -> None:
        peer = self.peers[target]
        if peer.core is not None and (source, target) not in self.cuts:
            peer.core.receive(source, message, self.now_ns)
            self._settle(peer)


def isolate(group: CoreGroup, *names: str) -> None:
    """Cut those off from all others, but not from each other."""
    group.cuts = {(one, other) for one in group.peers for other in group.peers if (one in names) != (other in names)}


def followers(group: CoreGroup, leader: str) -> list[str]:
    """All but that one."""
    return [name for name in group.peers if name != leader]
