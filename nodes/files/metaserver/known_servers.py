"""The repair planner's view of which file servers are in service.

The leader notices an absent server in two ways (`leadership.py`): its watch of the server reports a `Down`, or a
*survey* fails. A survey is the leader's request for a server's inventory, and is repeated every `survey_every`.

Most absences are short, such as a restart, and copying all of a server's chunks is expensive. So a server that is
absent is first only *lost*: it gets no new chunks, but its copies still count. After `repair_after` the server is
*gone*, and its chunks are copied to other servers. An answer to a survey brings the server back from either state.
"""

from __future__ import annotations

from collections.abc import Container

import msgspec

from ..messages import Inventory
from ..operations import Chunk, Lost, Report
from .actions import Action, ProposeChange, RepairEvent
from .health import Health, ServerAudit, ServerHealth, State, health_of
from .namespace import Namespace

STOPPED_NS = 3 * 10**9
"""How long puts wait for a server that was stopped, since the stop may be part of a restart."""

AWAY_NS = 30 * 10**9
"""How long puts wait for a server that is silent."""


class KnownServer(msgspec.Struct):
    """The repair planner's record of a file server."""

    name: str
    lost_ns: int | None  # since when the server is lost; None while the server is up
    because: str = ""  # why the server is lost; "" before its first survey has ended
    refused: str = ""  # the same reason, if the server answers but cannot be used
    is_gone: bool = False  # lost for so long that the server's chunks are copied to others
    damaged: frozenset[int] = frozenset()  # the damaged chunks in the last inventory
    audit: ServerAudit = msgspec.field(default_factory=ServerAudit)


class KnownServers:
    """Tracks whether each file server is up, lost or gone, and proposes the `Report` or `Lost` for the namespace."""

    def __init__(self, namespace: Namespace) -> None:
        self._namespace = namespace
        self.by_name: dict[str, KnownServer] = {}

    # --- questions
    def up(self) -> list[str]:
        """Return the names of the servers that are up."""
        return [server.name for server in self.by_name.values() if server.lost_ns is None]

    def gone(self) -> list[str]:
        """Return the names of the servers whose copies no longer count."""
        return [server.name for server in self.by_name.values() if server.is_gone]

    def is_up(self, name: str) -> bool:
        """Return whether a server is known, and is up."""
        server = self.by_name.get(name)
        return server is not None and server.lost_ns is None

    def staying(self, chunk: Chunk) -> list[str]:
        """Return the servers of a chunk whose copies count: all that are not given up, even if lost or draining."""
        return [name for name in chunk.servers if not self.by_name[name].is_gone]

    def health(self, linked: Container[str], stopped: Container[str], now_ns: int) -> Health:
        """Return the state of each server that is linked or should have chunks, and the numbers of missing copies."""
        holding = {each.server for each in self._namespace.servers.space() if each.chunks}
        found = []
        for name, server in self.by_name.items():
            is_linked = name in linked
            if is_linked or name in holding:
                patience_ns = STOPPED_NS if name in stopped else AWAY_NS
                state = _state_of(server, patience_ns, now_ns, is_linked=is_linked)
                found.append(ServerHealth(name, state, server.because, server.audit.count, is_linked))
        audits = {name: server.audit for name, server in self.by_name.items()}
        return health_of(self._namespace, found, audits)

    # --- a server answers
    def add(self, name: str, now_ns: int) -> KnownServer:
        """Add a server, which counts as lost from now until its first inventory. Return the new record."""
        server = KnownServer(name, lost_ns=now_ns)
        self.by_name[name] = server
        return server

    def check_store(self, name: str, inventory: Inventory) -> str:
        """Return why a server is refused if it has another folder than before, with chunks in it; else ""."""
        record = self._namespace.servers.record(name)
        if record is None or record.store == inventory.store or not inventory.used:
            return ""
        return f"its store is {inventory.store:#x} and was {record.store:#x}: give it that one, or an empty one"

    def report(self, name: str, inventory: Inventory) -> list[Action]:
        """Return the actions that store a server's zone and space in the namespace; none if it knows them already."""
        record = self._namespace.servers.record(name)
        facts = (inventory.store, inventory.zone, inventory.capacity, inventory.used, inventory.room)
        actions: list[Action] = [ProposeChange(Report(name, *facts))]
        if record is None:
            return actions
        known_facts = (record.store, record.zone, record.capacity, record.used, record.room)
        if facts == known_facts and record.is_up and not record.fresh:
            return []
        if record.store != inventory.store:  # an empty folder, which the heals will fill
            actions.append(RepairEvent("warning", "store_replaced", {"server": name, "store": f"{inventory.store:#x}"}))
        return actions

    def on_found(self, name: str, inventory: Inventory) -> list[Action]:
        """Mark a lost server as up. Its folder may be empty or older now, so all of its chunks are in doubt."""
        server = self.by_name[name]
        server.lost_ns = None
        server.because = ""
        server.refused = ""
        server.is_gone = False
        server.audit.begin(self._puts_on(name) if inventory.is_behind else ())
        return [RepairEvent("info", "server_found", {"server": name, "room": inventory.room, "zone": inventory.zone})]

    def _puts_on(self, name: str) -> list[int]:
        """Return the inodes of the open puts that may have written to a server."""
        number = self._namespace.servers.numbers.get(name)
        puts = self._namespace.writes.puts
        return [inode for inode, put in puts.items() if any(number in place.given for place in put.places.values())]

    # --- a server does not answer, or cannot be used
    def on_lost(self, name: str, because: str, now_ns: int, *, has_ended: bool) -> list[Action]:
        """Mark a server that does not answer as lost. Only the first failure in a row is logged."""
        server = self.by_name[name]
        is_news = not server.because  # it was up, or this was its first survey
        actions = self._mark_lost(server, because, now_ns)
        if is_news:
            fields = {"server": name, "because": because}
            actions.append(RepairEvent("info" if has_ended else "warning", "server_lost", fields))
        return actions

    def on_refused(self, name: str, because: str, now_ns: int) -> list[Action]:
        """Mark a server that answers, but cannot be used, as lost. Each new reason is logged as an error."""
        server = self.by_name[name]
        actions = self._mark_lost(server, because, now_ns)
        if server.refused != because:
            server.refused = because
            actions.append(RepairEvent("error", "server_refused", {"server": name, "because": because}))
        return actions

    def _mark_lost(self, server: KnownServer, because: str, now_ns: int) -> list[Action]:
        """Note the loss, and propose a `Lost` if the namespace still places chunks on the server."""
        server.because = because
        if server.lost_ns is None:
            server.lost_ns = now_ns
        record = self._namespace.servers.record(server.name)
        return [ProposeChange(Lost(server.name))] if record is not None and record.is_up else []

    def mark_gone(self, repair_after_ns: int, now_ns: int) -> bool:
        """Give up the servers that have been lost for `repair_after_ns`. Return whether any was given up just now."""
        is_any = False
        for server in self.by_name.values():
            if server.lost_ns is not None and not server.is_gone and now_ns - server.lost_ns >= repair_after_ns:
                server.is_gone = True
                is_any = True
        return is_any


def _state_of(server: KnownServer, patience_ns: int, now_ns: int, *, is_linked: bool) -> State:
    """Return a server's state for clients, whose puts wait up to `patience_ns` for a server that is `away`."""
    if server.lost_ns is not None:
        may_return = is_linked and not server.refused and now_ns - server.lost_ns < patience_ns
        return "away" if may_return else "lost"
    if server.audit.count:
        return "incomplete"
    return "up" if server.audit.is_checked else "checking"
