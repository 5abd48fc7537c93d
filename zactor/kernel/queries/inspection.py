"""The state of a kernel as plain values (`formats/reports.py`), for `zactor ps`, and a log event for each slow handler.

People inspect a process when an actor is stuck or flooded, so a message through the mailbox would get no answer. The
kernel answers instead, between turns. The hooks `status` and `early_warnings` are then called outside of any recording,
so the actor's context is shut meanwhile: looking must not change the actor's behaviour.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from zactor.actor import Actor
from zactor.classes.callables import check_result
from zactor.kernel.actors.waits import timer_name
from zactor.kernel.cell import NOTHING, ON_STOP, Cell, Mail, Wait
from zactor.kernel.connections.rights import Rights
from zactor.kernel.events import user_code
from zactor.kernel.formats.reports import ActorReport, LinkReport, ProcessInspection, TotalsReport
from zactor.kernel.formats.work import A_THREAD, A_TIMER
from zactor.message import format_id
from zactor.values.secrets.error_texts import shown_error
from zactor.values.texts.phrases import shortened
from zactor.values.texts.text import readable
from zactor.version import VERSION
from zactor.world import Call, Hear, InThread, Listen

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

ERROR_LENGTH_MAX = 1000
"""The most characters of an actor's last error in `inspect`. The log has the whole error."""

STATUS_LENGTH_MAX = 200
"""The most characters in a line of an actor's status: the width of a wide terminal."""

STATUS_LINES_MAX = 50

SLOW_NS = 50_000_000
"""A longer turn is logged, since all other actors of the process have waited."""

SLOW_EVERY_NS = 60_000_000_000
"""The time between two log events about the same slow handler."""

WITHOUT_STATE = ("state_lost", "state_outdated", "state_differs", "machine_halted")
"""The early warnings of an actor without the right state. Such an actor is `degraded`, and still gets messages."""

WITHOUT_SOURCE = "clock_without_source"
"""The early warning of a clock that cannot do its job. Once the warning lasts, the clock is `degraded`.

The launcher is not told, as it is of `degrading_warnings`. Else a time server that is away would make all pods unready.
"""

INSPECTED_MAX = 1000
"""The most actors in an answer of `inspect`, which has to fit into one message. Nodes come before children."""


def inspect(kernel: Kernel) -> ProcessInspection:
    """Return the counts of messages and refused frames, the state of each link, and the state of each actor."""
    kernel.ledger.flush()  # counts the dropped published messages, and lets the log agree with this report
    cells = [cell for cell in kernel.cells.values() if not cell.name.startswith("@")]
    cells.sort(key=lambda cell: cell.name.count("/") if cell.parent is not None else 0)
    causes = kernel.peers.busy.causes()
    busy_peers: TotalsReport = {"busy_peers": causes} if causes else {}
    return {
        "version": VERSION,
        "process": kernel.process,
        "incarnation": kernel.incarnation,
        **kernel.hooks.loaded_code(),
        **kernel.hooks.usage(),
        "books": kernel.books(),
        "dead_letters": dict(kernel.dead),
        "strangers": dict(kernel.peers.rejections),
        "stamps_ahead": dict(kernel.peers.stamps_ahead),
        "lost": dict(kernel.peers.lost_messages),
        "now_ns": kernel.world.now_ns(),
        "wall_ns": kernel.world.wall_ns(),
        "busy_ns": kernel.busy_ns,
        "bytes_received": kernel.bytes_received,
        "late_ms": kernel.peers.heartbeats.late_ns() / 1e6,
        **busy_peers,
        "peers": _link_reports(kernel),
        "actors": [_about(cell) for cell in cells[:INSPECTED_MAX]],
        "actors_in_all": len(cells),
    }


def _link_reports(kernel: Kernel) -> list[LinkReport]:
    """Return the state of the link with each other process and each client, also of a link that was never used."""
    peers = kernel.peers
    others = [(process, entry) for process, entry in peers.entries.items() if process != peers.us.process]
    links = [peers.links.get(process) or entry.unused_link(peers.us, process) for process, entry in others]
    links += [link for process, link in peers.links.items() if process not in peers.entries]
    now_ns = kernel.world.now_ns()
    return [link.about(now_ns) for link in links]


def inspect_for(kernel: Kernel, rights: Rights) -> ProcessInspection:
    """Return the part of `inspect` that a client's rights allow: the actors that the client may watch."""
    shown = [
        _about(cell) for cell in kernel.cells.values() if cell.name[:1] != "@" and rights.allow("watch", cell.name)
    ]
    for about in shown:
        waits_for = about["waits_for"]
        if waits_for is not None and waits_for != "itself" and not rights.concern(waits_for):
            about["waits_for"] = "another"
    return {
        "version": VERSION,
        "process": kernel.process,
        "incarnation": kernel.incarnation,
        "now_ns": kernel.world.now_ns(),
        "late_ms": kernel.peers.heartbeats.late_ns() / 1e6,
        "actors": shown[:INSPECTED_MAX],
        "actors_in_all": len(shown),
    }


def activity(kernel: Kernel) -> int:
    """Return a number that stands still while a kernel makes no messages, timers or actors."""
    return kernel.sequence + kernel.received + kernel.waits.token + len(kernel.cells)


def _about(cell: Cell) -> ActorReport:
    """Return the kernel's report on one actor."""
    busy = cell.busy()
    waits_for = None
    if busy is not None:
        target = busy.wait.target
        waits_for = "itself" if target is None else target.name
    # Other warnings count after some seconds, since a start or a quick restart is no reason for one.
    warnings = degrading_warnings(cell)
    state = "degraded" if warnings else cell.state
    warnings |= {
        name: text for name, text in cell.kernel.hooks.warnings_of(cell.name).items() if name not in WITHOUT_STATE
    }
    if state == "ready" and WITHOUT_SOURCE in warnings:
        state = "degraded"
    about: ActorReport = {
        "name": cell.name,
        "kind": cell.kind.__name__,
        "state": state,
        "mailbox": cell.waiting_count(),
        "handled": cell.handled,
        "busy_ns": cell.busy_ns,
        "restarts": 0 if cell.restarts is None else cell.restarts.count,
        "waits_for": waits_for,
        "awaits": None if busy is None else awaited(busy.wait),
        "last_error": None if cell.last_error is None else cell.last_error[:ERROR_LENGTH_MAX],
        "status": status(cell),
    }
    if cell.durable is not None:
        about["durable"] = cell.durable.about()
    if cell.name in cell.kernel.measures:
        about["measures"] = cell.measured().about()
    if warnings:
        about["warnings"] = warnings
    if cell.kernel.times_handlers:
        _add_gauges(about, cell)
    return about


def _add_gauges(about: ActorReport, cell: Cell) -> None:
    """Add the values that only the metrics need: the wait of the oldest step, and the lags of a leader's peers."""
    if (steps := cell.kernel.stopping.steps.get(cell)) is not None:
        about["step_wait_ns"] = steps.longest_wait_ns()
    lags = getattr(cell.kind, "_lags_of_member_parts", None)  # of `zactor.replication.member.Member`
    if lags is not None and cell.state == "ready":
        about["lags"] = lags(cell.actor)


def awaited(wait: Wait) -> str | None:
    """Describe a wait for people, such as "a thread". Return None for an ask."""
    if wait.target is not None:
        return None
    if wait.operation is not None:
        names: dict[type, str] = {InThread: A_THREAD, Call: "a library", Listen: "its port", Hear: "its port"}
        return next((name for kind, name in names.items() if isinstance(wait.operation, kind)), "its disk")
    waits = wait.cell.kernel.waits
    disk = wait.cell.disk
    if wait.cell.durable is not None:
        return "its disk"
    if disk is not None and (wait in disk.wanted or any(wait in sync.waits for sync in waits.syncs.values())):
        return "its disk"
    return A_TIMER if wait.id in waits.timers else None


def status(cell: Cell) -> str:
    """Return the text of an actor's `status`, or why there is none. An error in `status` affects nothing else."""
    if cell.state != "ready":
        return ""
    if cell.durable is None:
        return _own_status(cell, cell.actor)
    return "\n".join(filter(None, (_own_status(cell, cell.durable.shown_actor()), cell.durable.status())))


def _own_status(cell: Cell, actor: Actor | None) -> str:
    if actor is None or cell.kind.status is Actor.status:
        return ""
    if "status" in cell.kind.__zactor_handler_names__:  # then `status` is a handler, and not the hook
        return ""
    actor._cell = _SHUT  # between turns nothing can be sent, logged or drawn at random: no recording would have it
    try:
        with user_code(cell, "status") as call:
            text = str(_look(cell, actor, "status"))
    finally:
        actor._cell = cell
    if call.error is not None:
        text = f"its status failed: {type(call.error).__name__}: {shown_error(str(call.error))}"
    start = readable(cell.kernel.hooks.masked(text))[
        : 2 * STATUS_LENGTH_MAX * STATUS_LINES_MAX
    ]  # splitting a huge text would take long
    lines = start.splitlines()[:STATUS_LINES_MAX]
    return "\n".join(map(_short, lines))


def _look(cell: Cell, actor: Actor, hook: str, *values: object) -> Any:
    """Call `status` or `early_warnings`, with context variables of its own."""
    variables = cell.variables if cell.durable is None else cell.durable.shown_variables()
    result = variables.copy().run(getattr(actor, hook), *values)
    check_result(result, hook)
    return result


def early_warnings(cell: Cell) -> dict[str, str]:
    """Return the `early_warnings` of an actor. An error in that method is a warning itself."""
    actor = cell.actor
    if actor is None or cell.state != "ready":
        return {}
    durable: dict[str, str] = {}
    if cell.durable is not None:
        durable = dict(cell.durable.warnings())
        actor = cell.durable.shown_actor()
    if actor is None or cell.kind.early_warnings is Actor.early_warnings:
        return durable
    actor._cell = _SHUT
    try:
        with user_code(cell, "early_warnings") as call:
            warnings = _look(cell, actor, "early_warnings", cell.kernel.watching.down_for(cell))
            found = [(str(name), str(text)) for name, text in warnings.items()]
    finally:
        actor._cell = cell
    if call.error is not None:
        found = [("early_warnings_failed", f"{type(call.error).__name__}: {shown_error(str(call.error))}")]
    masked = cell.kernel.hooks.masked
    return {_short(readable(name)): _short(readable(masked(text))) for name, text in found[:STATUS_LINES_MAX]} | durable


def report_warnings_by(cell: Cell, warnings_of: Callable[[str], Mapping[str, str]]) -> None:
    """Let the reports of a cell's process take the lasting warnings of each node from this function."""
    cell.kernel.hooks.warnings_of = warnings_of


def all_warnings(cell: Cell) -> dict[str, str]:
    """Return the `early_warnings` of an actor, and the kernel's own warnings about that actor."""
    return early_warnings(cell) | cell.kernel.left_threads.warnings(cell)


def degrading_warnings(cell: Cell) -> dict[str, str]:
    """Return the early warnings that make an actor `degraded`: a missing state, or shards that have not begun."""
    warnings = early_warnings(cell)
    names = (*WITHOUT_STATE, "no_group") if cell.sharding else WITHOUT_STATE
    return {name: warnings[name] for name in names if name in warnings}


def _short(text: str) -> str:
    line = " ".join(text[: 2 * STATUS_LENGTH_MAX].split())
    return shortened(line, STATUS_LENGTH_MAX)


class _ClosedContext:
    """Replaces an actor's cell during a call of `status` or `early_warnings`."""

    def __getattr__(self, _name: str) -> Any:
        raise RuntimeError(
            "status() may only read the attributes of the actor; it cannot use methods such as self.tell"
        )


_SHUT: Any = _ClosedContext()


class _TurnPart(NamedTuple):
    began_ns: int
    busy_ns: int
    described: Callable[[], tuple[str, str]]


class SlowHandlers:
    """Logs the handlers that make turns too long, each at most once in `SLOW_EVERY_NS`."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self.watched: set[Cell] = set()
        """Actors whose turns check the clock after each message."""
        self._logged_ns: dict[tuple[type[Actor], str], int] = {}  # has no more entries than there are handlers
        self._parts_ns = 0  # the time of all parts of the turn that had the last part
        self._longest: _TurnPart | None = None  # of these parts
        self._synced_ns = 0  # when the last long sync within a turn began
        self._syncs_ns = 0  # the time of all long syncs of that turn

    def excuse(self, began_ns: int, span_ns: int) -> None:
        """Note a long sync within this turn, which does not make the turn's handler slow."""
        if self._synced_ns < self._kernel.now_ns:
            self._syncs_ns = 0
        self._synced_ns = began_ns
        self._syncs_ns += span_ns

    def add_part(self, began_ns: int, busy_ns: int, described: Callable[[], tuple[str, str]]) -> None:
        """Note long work for another object than the actor. `described` returns its text and its place in the code."""
        if self._longest is None or self._longest.began_ns < self._kernel.now_ns:
            self._parts_ns = 0
            self._longest = None
        self._parts_ns += busy_ns
        if self._longest is None or self._longest.busy_ns < busy_ns:
            self._longest = _TurnPart(began_ns, busy_ns, described)

    def add(self, cell: Cell, mail: Mail, busy_ns: int, count: int) -> None:
        """Note a turn that took too long for `count` inputs. `mail` was the last input."""
        now_ns = self._kernel.world.now_ns()
        if self._synced_ns >= self._kernel.now_ns and busy_ns - self._syncs_ns <= SLOW_NS:
            return
        if self._kernel.hooks.on_slow_turn is not None:
            self._kernel.hooks.on_slow_turn(cell, mail if count <= 1 else None, busy_ns)
        if count > 1 and cell not in self.watched:
            # Any of the inputs may have been slow. For a while, the actor's turns end right after a slow message.
            self.watched.add(cell)
            self._kernel.waits.at(now_ns + SLOW_EVERY_NS, lambda: self.watched.discard(cell))
        handler = timer_name(mail.message)
        if mail is ON_STOP:
            handler = "on_stop"
        elif mail is NOTHING:
            handler = "on_stop" if cell.state == "stopped" else "on_start"
        part = self._longest
        place = ""
        if part is not None and part.began_ns >= now_ns - busy_ns and 2 * self._parts_ns > busy_ns:
            handler, place = part.described()
            place = place or "one of several methods"
            mail = NOTHING  # it has only ended the turn
        last_ns = self._logged_ns.get((cell.kind, place or handler))
        if last_ns is not None and now_ns - last_ns < SLOW_EVERY_NS:
            return
        self._logged_ns[cell.kind, place or handler] = now_ns
        fields: dict[str, object] = {"message": handler, "busy_ms": round(busy_ns / 1e6, 1), "handled": count}
        if place:
            fields["at"] = place
        if mail.id:
            fields["message_id"] = format_id(mail.id)
        self._kernel.world.log("warning", cell.name, "slow_handler", fields)
