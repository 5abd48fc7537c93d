"""The repair planner: keeps every chunk on enough servers while servers come, go, fill up and lose data (GFS 4.3, 4.4).

The namespace says where each chunk should be. The planner learns where the chunks are, and removes the difference. Its
knowledge is always somewhat old, and a repair that acts on old knowledge can destroy the last copy. Three rules hold:

1. A copy is dropped only by a verdict of the namespace, which is durable, and never while that copy is being made.
   The verdict says whether a file or a put needs the copy on that server (`verdict` in `inodes.py`). Even a copy that
   is not needed there stays while it may be the last good copy (`_endangered` in `comparing.py`).
2. A new copy counts only when its server has confirmed the copy. No other copy is removed before that.
3. After a failure, or in doubt, a chunk is left as it is, and is checked again later.

The planner is pure. Its inputs are the answers of file servers, the time and the namespace. It returns actions in order
(`actions.py`), and `leadership.py` carries them out and reports each result. Nothing here is stored: a new leader makes
a new planner. `RepairPlanner` passes each event to its parts, and decides which work gets the few slots for copies:

    known_servers.py    which servers are up, lost, or gone: lost for so long that their copies are replaced
    comparing.py        finds the chunks that a server lacks, and the garbage that the server has
    pending.py          copies and drops in flight, and the *heals* that wait: copies for servers that lack a chunk
    rereplication.py    adds or removes copies until each chunk has `copies` servers
    rebalance.py        moves copies off leaving servers, into other zones, and to emptier servers
"""

from __future__ import annotations

from collections.abc import Collection, Container, Iterable, Sequence
from operator import attrgetter

from zactor.errors import Failure

from ..messages import HeldPage, Inventory, NoRoom, chunk_id
from ..operations import Denied, Done, Outcome, Relocate, Report
from .actions import Action, Copy, Drop, ListHeld, ProposeChange, PutAside, RepairEvent, RepairSettings, relocation
from .comparing import ServerComparer
from .health import Health
from .known_servers import KnownServers
from .namespace import Namespace
from .open_files import FreedChunk
from .pending import SLOT_SIZE, PendingWork
from .rebalance import Rebalancer
from .rereplication import Rereplicator

HURRY_NS = 10**9
"""The time between two sweeps while `zactor up` waits for a server to be empty."""


class RepairPlanner:
    """Plans the copies, moves and deletions of chunks for a leader. Pass in each event, and do the actions."""

    def __init__(self, namespace: Namespace, servers: Sequence[str], settings: RepairSettings, now_ns: int) -> None:
        self._namespace = namespace
        self._settings = settings
        self._servers = KnownServers(namespace)
        self._pending = PendingWork()
        self._comparers: dict[str, ServerComparer] = {}
        self._rereplicator = Rereplicator(namespace, self._servers, self._pending)
        self._rebalancer = Rebalancer(namespace, self._servers, self._pending, self._rereplicator, settings)
        self._sweeps = (self._rereplicator.sweep, self._rebalancer.misplaced, self._rebalancer.unequal)  # by priority
        for name in [*namespace.servers.numbers, *servers]:
            self.add(name, now_ns)
        # The last leader may have stopped amid a repair. So sweep once, when all servers have had the time to report.
        self._rereplicator.sweep.retry_ns = now_ns + settings.repair_after_ns

    # --- the planner's knowledge
    def up(self) -> list[str]:
        """Return the names of the servers that have answered a survey, and were not lost since."""
        return self._servers.up()

    def health(self, linked: Container[str], stopped: Container[str], now_ns: int) -> Health:
        """Return the state of each server that is linked or should have chunks, and the numbers of missing copies."""
        return self._servers.health(linked, stopped, now_ns)

    def lacking(self, name: str) -> int | None:
        """Return how many chunks a server is known to lack. None if the server is lost, or nothing is known yet."""
        server = self._servers.by_name[name]
        is_known = server.lost_ns is None and (server.audit.is_checked or server.audit.count)
        return server.audit.count if is_known else None

    @property
    def is_busy(self) -> bool:
        """Whether a scan of the files for chunks to copy, move or heal has more to check now. Then call `tick` soon."""
        return any(map(attrgetter("is_busy"), (*self._sweeps, *self._comparers.values())))

    # --- servers come and go
    def add(self, name: str, now_ns: int) -> None:
        """Begin to track a server, which counts as lost until its first inventory. A known server stays as it is."""
        if name not in self._comparers:
            server = self._servers.add(name, now_ns)
            self._comparers[name] = ServerComparer(
                server, self._namespace, self._servers, self._pending, self._settings.survey_every_ns
            )

    def hurry(self, going: Collection[str], now_ns: int) -> None:
        """Empty the servers that `zactor up` removes: move their copies soon, even to a zone that has another copy.

        A leaving server that does not answer is given up at once, without the wait of `repair_after`.
        """
        balance = self._rebalancer.balance
        balance.going.update(going)
        for name in going:
            server = self._servers.by_name[name]
            if server.because and balance.is_leaving(name):  # lost, and not wanted back: skip `repair_after`
                server.is_gone = True
        self._rebalancer.misplaced.no_later_than(now_ns + HURRY_NS)
        if self._servers.gone():
            self._rereplicator.sweep.no_later_than(now_ns + HURRY_NS)

    def stay(self, names: Collection[str]) -> None:
        """Stop emptying these servers in a hurry, since `zactor up` does not remove them after all."""
        self._rebalancer.balance.going.difference_update(names)

    def on_inventory(self, name: str, inventory: Inventory, now_ns: int) -> list[Action]:
        """Handle a server's answer to a survey: record its space, and compare its chunks with the namespace."""
        server = self._servers.by_name[name]
        comparer = self._comparers[name]
        refusal = self._servers.check_store(name, inventory)
        if refusal:
            return self.on_refused(name, refusal, now_ns)
        actions = self._servers.report(name, inventory)
        if server.lost_ns is not None:
            if server.is_gone:  # with this server back, chunks may have too many copies, or a place for a missing copy
                self._rereplicator.sweep.is_due = True
            comparer.reset()
            actions += self._servers.on_found(name, inventory)
        actions += comparer.on_inventory(inventory, now_ns)
        return actions + self._advance(now_ns)

    def on_lost(self, name: str, because: str, now_ns: int, *, has_ended: bool = False) -> list[Action]:
        """Handle a server that does not answer. `has_ended`: the server's end was logged already, so do not warn."""
        self._comparers[name].cancel()
        return self._servers.on_lost(name, because, now_ns, has_ended=has_ended)

    def on_refused(self, name: str, because: str, now_ns: int) -> list[Action]:
        """Treat a server as lost because it has the wrong folder, or because it refuses this leader."""
        self._comparers[name].cancel()
        return self._servers.on_refused(name, because, now_ns)

    # --- comparisons and garbage
    def on_held(self, action: ListHeld, page: HeldPage, now_ns: int) -> list[Action]:
        """Handle a page of a server's chunks: drop garbage, quarantine wrong chunks, and ask for the next page."""
        comparer = self._comparers[action.server]
        if not comparer.is_listing(action.bucket):
            return []  # the server was lost after the request, so the page may be outdated
        return comparer.on_page(action.bucket, page) + self._advance(now_ns)

    def on_list_failed(self, action: ListHeld) -> list[Action]:
        """Give up the comparison with a server, since half a list proves nothing. The next survey begins another."""
        self._comparers[action.server].cancel()
        return []

    def on_freed(self, freed: Iterable[FreedChunk]) -> list[Action]:
        """Drop copies that the namespace has freed. A lost server is cleaned by the comparison after its return."""
        by_server: dict[str, list[int]] = {}
        for each in freed:
            for name in each.servers:
                by_server.setdefault(name, []).append(each.chunk)
                self._servers.by_name[name].audit.discard(each.chunk)
        actions: list[Action] = []
        for name, chunks in by_server.items():
            if self._servers.by_name[name].lost_ns is None:
                actions += self._pending.drop(name, chunks, "freed")
        return actions

    def on_dropped(self, action: Drop | PutAside, now_ns: int) -> list[Action]:
        """Handle the end of a drop or a quarantine, successful or not. A later comparison finds any chunk left over."""
        self._pending.end_drop(action.server, action.chunks)
        return self._advance(now_ns)

    # --- beginning copies
    def tick(self, now_ns: int) -> list[Action]:
        """Act on the time: give up lost servers after `repair_after`, and begin or continue the scans of all chunks."""
        if self._servers.mark_gone(self._settings.repair_after_ns, now_ns):
            self._rereplicator.sweep.is_due = True
        self._rereplicator.sweep.tick(now_ns)
        self._rebalancer.tick(now_ns)
        self._pending.tick(now_ns)
        actions: list[Action] = []
        for comparer in self._comparers.values():
            actions += comparer.find_missing(now_ns)
        return actions + self._advance(now_ns)

    def _advance(self, now_ns: int) -> list[Action]:
        """Return the next copies to begin, within `repairs` slots: first to servers that lack a chunk, then others.

        Each scan of all chunks that has no findings left also takes its next step.
        """
        pending = self._pending
        load_max = self._settings.repairs * SLOT_SIZE
        actions: list[Action] = []
        while pending.heals:
            if pending.load >= load_max:
                return actions
            name, chunk = pending.next_heal()
            actions += self._begin_heal(name, chunk, now_ns)
        for sweep in self._sweeps:
            if not sweep.queue:
                self._rebalancer.refresh(now_ns)
                sweep.walk(self._namespace.inodes, self._servers, now_ns)
            while sweep.queue and sweep.pause_ns <= now_ns and pending.load < load_max:
                actions += sweep.fix(sweep.queue.pop(), now_ns)
            if sweep.is_over and not sweep.queue:
                sweep.is_over = False
                actions += sweep.end(now_ns)
        return actions

    def _begin_heal(self, name: str, number: int, now_ns: int) -> list[Action]:
        """Copy the chunk with the id `number` to a server that lacks it, or elsewhere if that server is leaving."""
        chunk = self._namespace.inodes.find_chunk(number)
        if chunk is None or name not in chunk.servers or not self._servers.is_up(name):
            return []  # a lost server is compared again after its return, or is replaced after `repair_after`
        if self._rebalancer.balance.is_leaving(name):
            self._rebalancer.refresh(now_ns)
            move = self._rebalancer.better(chunk)
            if move is not None and move.source == name:
                # The leaving server must not be used as a source, and needs another try if this copy fails.
                self._pending.heal_later(name, number, now_ns)
                return self._rereplicator.copy(move.target, chunk, now_ns, name, move.because)
        return self._rereplicator.copy(name, chunk, now_ns)

    # --- the results of copies and proposals
    def on_copied(self, copies: Sequence[Copy], now_ns: int) -> list[Action]:
        """Handle confirmed copies, which all have the same server and the same reason."""
        first = copies[0]
        fields = {
            "server": first.server,
            "chunk": f"{first.chunk.chunk:016x}",
            "count": len(copies),
            "bytes": sum(copy.chunk.size for copy in copies),
            "because": first.because,
        }
        actions = [action for copy in copies for action in self._enter_copy(copy)]
        return [RepairEvent("info", "chunk_copied", fields), *actions, *self._advance(now_ns)]

    def _enter_copy(self, action: Copy) -> list[Action]:
        """Enter the new server of a confirmed copy in the namespace, or drop the copy if no file needs it now."""
        name = action.server
        number = action.chunk.chunk
        self._comparers[name].on_copied(number)
        chunk = self._namespace.inodes.find_chunk(number)
        if chunk is not None and name not in chunk.servers:
            servers = self._rereplicator.servers_with(chunk, name, action.instead, is_last=not action.sources)
            if servers:  # the copy stays in flight, and so safe from drops, until `on_outcomes`
                return [relocation(chunk, servers)]
        self._pending.end_copy(name, number)
        if chunk is None or name not in chunk.servers:  # the file is gone, or the lost servers are back
            return self._pending.drop(name, [number], "copy_not_needed")
        return []

    def on_copy_failed(self, action: Copy, error: Failure, now_ns: int) -> list[Action]:
        """Handle a failed copy: plan another try. If a heal has found its server full, copy to another server."""
        name = action.server
        chunk = action.chunk
        self._pending.end_copy(name, chunk.chunk)
        self._rebalancer.balance.on_failed(name, now_ns)
        self._rereplicator.sweep.again(now_ns)
        self._rebalancer.misplaced.again(now_ns)
        fields = {"server": name, "chunk": f"{chunk.chunk:016x}", "because": str(error)}
        actions: list[Action] = [RepairEvent("warning", "copy_failed", fields)]
        if name in chunk.servers:
            self._pending.heal_later(name, chunk.chunk, now_ns)
            other = self._namespace.servers.place_copy(chunk.chunk, chunk.size, chunk.servers)
            if isinstance(error, NoRoom) and other is not None:
                actions += self._rereplicator.copy(other, chunk, now_ns, instead=name)
        return actions + self._advance(now_ns)

    def on_outcomes(self, outcomes: Iterable[tuple[ProposeChange, Outcome | Failure]], now_ns: int) -> list[Action]:
        """Handle the outcomes of proposed changes. After a failure, a later survey or sweep finds the problem again."""
        actions: list[Action] = []
        has_relocated = False
        self._rebalancer.refresh(now_ns)
        for action, outcome in outcomes:
            change = action.change
            if isinstance(change, Relocate):
                self._on_relocate_outcome(change, outcome, now_ns)
                has_relocated = True
            elif isinstance(change, Report) and isinstance(outcome, Denied):  # the server has the wrong folder
                actions += self.on_refused(change.server, outcome.text, now_ns)
            elif isinstance(change, Report) and isinstance(outcome, Done):
                self._rebalancer.balance.on_reported(change.server)
        return actions + self._advance(now_ns) if has_relocated else actions

    def _on_relocate_outcome(self, change: Relocate, outcome: Outcome | Failure, now_ns: int) -> None:
        """Handle the outcome of recording a chunk's new servers: end its copies in flight, and plan further work."""
        number = chunk_id(change.inode, change.index)
        for name in change.servers:
            if name not in change.was:
                self._pending.end_copy(name, number)
        moved = self._namespace.inodes.find_chunk(number)
        if not isinstance(outcome, Done):
            self._rereplicator.sweep.is_due = True
            self._rebalancer.misplaced.again(now_ns)
        elif moved is not None:
            self._rebalancer.balance.on_relocated(moved.size, change.was, change.servers)
            for sweep in (self._rereplicator.sweep, self._rebalancer.misplaced):
                if sweep.finds(moved):
                    sweep.queue.append(moved)
