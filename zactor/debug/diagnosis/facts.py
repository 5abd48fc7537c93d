"""The facts from which `zactor why` concludes: what the processes answer now, and what the log says."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable

import msgspec

from zactor.debug.diagnosis.history import DECISIVE, is_within
from zactor.debug.request.model import RunningHandler
from zactor.debug.runs.dead_letters import ENDINGS
from zactor.kernel.formats.work import ActorWork, OpenHandlers
from zactor.logs.reading.runlog import Event, stamp_of, time_ns
from zactor.recording.vitals import VitalSigns
from zactor.system.exit_codes import is_crash, is_reported_failure
from zactor.values.texts.event_names import FAILURE_EVENTS, PRINTED, own_name

RECENT_NS = 15 * 60 * 10**9
"""Older trouble of a running topology is no longer reported."""

EVENTS_MAX = 1000
"""The most events that are kept of each sort, and the most printed lines of each process."""

SORTS = {
    **dict.fromkeys(FAILURE_EVENTS, "failure"),
    **dict.fromkeys(("dead_letter", "dead_letters"), "dead_letter"),
    **{name: name for name in ("process_crashed", "process_stood_still", "mailbox_full")},
}

FIELDS = {
    "process_crashed": {"because", "incarnation", "running"},
    "process_blocked": {"blocked_ms", "stack"},
    "process_stood_still": {"still_ms", "because"},
    "gil_held": {"loop_waits"},
    "mailbox_full": {"largest_sender", "message", "count", "waiting"},
}
"""An event without these fields is a user's, also if it is not marked as such."""

SHIPPED_EVENTS = ("became_leader", "machine_clock_jumped", "clock_stepped")
"""Shipped kinds log these as users do. So their readers rely on no field."""

READ_EVENTS = sorted({*SORTS, *FIELDS, *SHIPPED_EVENTS, *ENDINGS, *DECISIVE, PRINTED})
"""The events that `why` takes from the log, besides all warnings and errors."""


class NodeNow(msgspec.Struct):
    """The state of a node, as `ps` shows it. `paused` is a `hung` process that a signal has stopped."""

    state: str
    because: str = ""
    warnings: list[str] = []
    left_threads_warning: str = ""  # the one of `warnings` that is about threads that outlive their requests
    waits_for: str = ""  # the target of the handler that keeps the mailbox shut
    is_heard: bool = False  # its process has not answered, but still sends to its peers


class TopologyFacts(msgspec.Struct):
    """All that is known of a run. After its end, `nodes` and `work` are empty."""

    processes: dict[str, str]  # by node
    now_ns: int = 0
    nodes: dict[str, NodeNow] = {}
    work: dict[str, ActorWork] = {}  # by actor; a node is missing if its work is unknown
    running: dict[str, RunningHandler] = {}  # by silent process, from its recording
    blocked: dict[str, Event] = {}  # by process: a `process_blocked` whose stall has not ended
    printed: dict[str, deque[str]] = {}  # by process: the output past Python since its last stall
    events: dict[str, deque[Event]] = {}  # by sort
    gil_held: dict[str, Event] = {}  # by process, while the stall lasts
    hosts: dict[str, str] = {}  # by process, unless the topology has no hosts
    ahead_ns: dict[str, int] = {}  # by host that has answered: how far its clock is ahead of this computer's
    links: dict[str, list[str]] = {}  # by node: the nodes to which it links
    durable: set[str] = set()  # the nodes whose attributes outlast a restart
    vitals: dict[str, list[VitalSigns]] = {}  # by process
    last_ns: dict[str, int] = {}  # by process: the time of its last event

    def read(self, events: Iterable[Event]) -> None:
        """Take what matters from a run's log. The times of other hosts are changed to those of this computer."""
        for event in events:
            if ahead_ns := self.ahead_ns.get(self.hosts.get(str(event.get("process")), "")):
                event = event | {"hlc": stamp_of(event) - ahead_ns}
            self.last_ns[str(event.get("process"))] = time_ns(event)
            name = own_name(event)
            if name in FIELDS and not FIELDS[name] <= event.keys():
                continue
            process = str(event.get("node" if name in ENDINGS else "process"))
            sort = SORTS.get(name) or (event["event"] if event.get("event") in SHIPPED_EVENTS else "")
            if name == "process_blocked":
                self.blocked[process] = event
            elif name == "gil_held":
                self.gil_held[process] = event
                self.printed.pop(process, None)
            elif name == PRINTED and not event.get("node"):
                self.printed.setdefault(process, deque(maxlen=EVENTS_MAX)).append(str(event.get("text")))
            elif name == "process_stood_still" or name in ENDINGS:
                self.blocked.pop(process, None)
                self.gil_held.pop(process, None)
                self.printed.pop(process, None)
                because = str(event.get("because"))
                if name in ENDINGS and is_crash(because) and not is_reported_failure(because):
                    sort = "death"
            if name == "process_restarting" or (name == "supervised" and event.get("directive") == "restart"):
                self.events.setdefault("restart", deque()).append(event)
            if event.get("level") in ("warning", "error"):  # `LogExcerpt` has bounded them by name
                self.events.setdefault("warning", deque()).append(event)
            if sort:
                self.events.setdefault(sort, deque(maxlen=EVENTS_MAX)).append(event)

    def recent(self, sort: str) -> list[Event]:
        """Return the recent events of a sort, oldest first. After the end of a run, all count as recent."""
        return [each for each in self.events.get(sort, ()) if time_ns(each) > self._now_ns_at(each) - RECENT_NS]

    def _now_ns_at(self, event: Event) -> int:
        """Return the time by the clock of an event. A host on which all is silent may be behind by any time."""
        process = str(event.get("process"))
        is_unknown = process in self.hosts and self.hosts[process] not in self.ahead_ns
        return min(self.now_ns, self.last_ns[process]) if is_unknown else self.now_ns

    def asked_by(self, nodes: list[str]) -> list[str]:
        """Return some nodes, and all that they ask or link to, also through other nodes. The nearest come first."""
        reached = list(nodes)
        for node in reached:
            work = self.work.get(node, ActorWork())
            targets = [*self.links.get(node, ()), *work.asks, *(each.target for each in work.failed_asks)]
            targets += [each.target for each in work.handlers if each.target]
            actors = dict.fromkeys(actor for target in targets for actor in self.actors_at(target))
            reached += [each for each in actors if each not in reached]
        return reached

    def in_pool_of(self, actor: str, awaits: str) -> list[tuple[str, OpenHandlers]]:
        """Return the handlers that await something, with their actors, of all actors that share an actor's threads."""
        process = next((its for node, its in self.processes.items() if is_within(actor, node)), None)
        nodes = [] if self.work[actor].has_own_threads else self.nodes_in(process)
        sharing = [name for name, work in self.work.items() if not work.has_own_threads]
        actors = [name for name in sharing if any(is_within(name, node) for node in nodes)] or [actor]
        return [(name, each) for name in actors for each in self.work[name].handlers if each.awaits == awaits]

    def nodes_in(self, process: object) -> list[str]:
        """Return the nodes of a process."""
        return [node for node, its in self.processes.items() if its == process]

    def instances_of(self, address: str) -> list[str]:
        """Return all instances of the node to which an instance, a child or an entity belongs."""
        return [node for node in self.processes if group_of(node) == group_of(address)]

    def actors_at(self, address: str) -> list[str]:
        """Return the known actors that may serve an address: itself, the node of a child, or an entity's hosts."""
        if address in self.processes or address in self.work:
            return [address]
        return [node for node in self.processes if address.startswith(f"{node}/")] or self.instances_of(address)


def group_of(address: object) -> str:
    """Return `store` for `store/0` and for `store:key`."""
    return str(address).partition(":")[0].partition("/")[0]
