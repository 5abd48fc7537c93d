"""The story of a stage: a list of its events, which pytest shows beside a failure.

The story is the tap of each kernel, and listens to the world's log. So it has the inputs of all actors, their log
events, and the faults. A test may make millions of events, so a message becomes text only when the story is read.
"""

from __future__ import annotations

import itertools
from collections import deque
from collections.abc import Callable
from itertools import islice
from typing import Any

import msgspec

from zactor.actor import Down, LinkChanged, Up
from zactor.debug.display.commands import step_in
from zactor.debug.display.shown import kind_of, own_message, text_of, unpacked
from zactor.debug.replays.machine_steps import ShownStep
from zactor.kernel.actors.timing import keeps_shards
from zactor.kernel.addresses import WhoLeads, place_in
from zactor.kernel.cell import Cell, Mail, chain_of, sender_name
from zactor.kernel.envelopes import shown_name
from zactor.kernel.events import STAMPS
from zactor.message import Opaque, bulk_fields
from zactor.sim.world import Log
from zactor.testing.stateful_nodes import staged_entities
from zactor.values.texts.phrases import shortened

EVENTS_MAX = 40
"""The last events that a failure shows: about one screen."""

WHOLE_MAX = 200_000
"""The most events that are kept for the whole story. As many faults and restarts are kept apart."""

HELD_BYTES = 2048
"""A larger message is reduced to its name when it leaves the last events, so that its memory is freed."""

LINE_LENGTH_MAX = 160
KEY_LENGTH_MAX = 40

LOGS_MAX = 100_000
"""The most log events that are kept for `Stage.logged`."""

_HIDDEN = STAMPS | {"root", "traceback"}


class _Event(msgspec.Struct):
    at_ns: int
    node: str
    what: str
    mail: Mail | None
    number: int


class StageStory:
    """Collects the events of a stage, and shows each as a line with time, node and text. The oldest are dropped."""

    is_new_turn = True

    def __init__(self) -> None:
        self.logs: deque[Log] = deque(maxlen=LOGS_MAX)
        self._events: deque[_Event] = deque(maxlen=WHOLE_MAX)
        self._marked: deque[_Event] = deque(maxlen=WHOLE_MAX)
        self._numbers = itertools.count()
        self._offered: list[_Event | None] = []
        self._peers: dict[str, Cell] = {}  # those whose state machine has been asked, by name
        self._quiet: set[str] = set()  # the actors that keep shards: only their warnings and errors are shown
        self._count = 0
        self.on_timer: Callable[[str, Any], None] = lambda _actor, _message: None
        """Called with the name of an actor and the message of its timer, before the handler runs."""

    def add(self, at_ns: int, node: str, what: str, mail: Mail | None = None) -> _Event:
        """Add an event. A message becomes text only when the story is read."""
        self._count += 1
        event = _Event(at_ns, node, what, mail, next(self._numbers))
        self._events.append(event)
        if len(self._events) > EVENTS_MAX:
            _lighten(self._events[-EVENTS_MAX - 1])
        return event

    def mark(self, at_ns: int, node: str, what: str) -> None:
        """Add a fault or a restart. Such an event is always shown, however old it is."""
        self._marked.append(self.add(at_ns, node, what))

    def heard(self, log: Log) -> None:
        """Keep a log event for `Stage.logged`, and add the event with its traceback to the story."""
        self.logs.append(log)
        at_ns, level, node, event, fields = log
        if level in ("debug", "info") and node in self._quiet:
            return
        words = [f"{name}={value}" for name, value in fields.items() if name not in _HIDDEN]
        self.add(at_ns, node, " ".join([f"[{level}] {event}", *words]))
        for line in str(fields.get("traceback") or "").splitlines():
            self.add(at_ns, node, f"  {line}")

    # --- a `zactor.kernel.tap.Tap`
    def mail(self, cell: Cell, count: int) -> None:
        """Add the messages that an actor is offered, before the handlers run, so that their effects come later."""
        now_ns = cell.kernel.world.now_ns()
        offered = [] if keeps_shards(cell) else islice(cell.mailbox, count)  # its heartbeats would fill every story
        routine: tuple[type, ...] = (WhoLeads,) if cell.sharding is None else (WhoLeads, *staged_entities().routine)
        self._offered = [
            None if isinstance(mail.message, routine) else self._add_message(now_ns, cell, mail) for mail in offered
        ]

    def _add_message(self, now_ns: int, cell: Cell, mail: Mail) -> _Event:
        step = step_in(cell, mail.message)
        if step is None:
            return self.add(now_ns, _receiver(cell, mail), "message", mail)
        self._peers[cell.name] = cell
        call = ShownStep(step)
        return self.add(now_ns, cell.name, f"<- {call!r} at {call.place or 'its machine'} from {sender_name(mail)}")

    def taken(self, cell: Cell, count: int) -> None:  # noqa: ARG002
        """Remove the offered messages that the actor did not take in this turn. They will be offered again."""
        for event in filter(None, self._offered[count:]):
            event.what = ""
            self._count -= 1

    def settled(self, cell: Cell, count: int) -> int:
        """Add the results and errors that an actor's handlers have waited for."""
        now_ns = cell.kernel.world.now_ns()
        if not cell.recorded or cell.durable is not None:
            return count  # a durable actor waits for nothing: these are its states, syncs and acknowledgements
        for wait, value, error in islice(cell.inputs or (), count):
            what = "" if wait is None or wait.operation is None else f"the result of {type(wait.operation).__name__}: "
            if error is not None:  # as text: it would keep frames alive
                self.add(now_ns, cell.name, f"gets {type(error).__name__}: {error}")
            elif wait and wait.target and (step := step_in(self._peers.get(wait.target.name), wait.message)):
                self.add(now_ns, cell.name, f"gets {ShownStep(step).result_text(value)}")
            elif value is not None:
                self.add(now_ns, cell.name, f"gets {what}{shown(value)}")
        return count

    def input(self, cell: Cell, kind: str, *values: Any) -> None:
        """Add the start of an actor, its end, or a timer."""
        now_ns = cell.kernel.world.now_ns()
        if keeps_shards(cell):
            self._quiet.add(cell.name)
            return
        match kind, values:
            case "timer", (mail,):
                message = own_message(cell, mail.message)
                self.add(now_ns, cell.name, kind, Mail(message, 0, 0, 0, 0, mail.sender))
                if not isinstance(message, Down | Up | LinkChanged):
                    self.on_timer(cell.name, message)
            case "boot", () if cell.generation or (cell.linked is not None and cell.kernel.incarnation > 1):
                self.mark(now_ns, cell.name, "starts again")
            case "boot", ():
                self.add(now_ns, cell.name, "starts")
            case "stop", (because,):
                self.add(now_ns, cell.name, f"stops: {because}")

    def reading(self, cell: Cell, value: Any) -> Any:  # noqa: ARG002
        """Return a clock's value unchanged, and add no event."""
        return value

    def output(self, *_values: Any) -> None:
        """Ignore a sent message, and the kernel's other reports to its tap. A message is added where it arrives."""

    operation = received = sent = dropped = withdrawn = returned = flush = output

    def text(self, *, whole: bool = False) -> str:
        """Return the earlier faults and restarts, then the last events, a line each. `whole` gives all events."""
        last = list(self._events)[0 if whole else -EVENTS_MAX :]
        marked = [event for event in self._marked if event.number < last[0].number]
        events = [*marked, *(event for event in last if event.what)]
        if not events:
            return "nothing has happened"
        width = max(len(event.node) for event in events)
        lines = [
            f"{event.at_ns / 1e9:11.6f}  {event.node:<{width}}  {_line(event.what, event.mail)}" for event in events
        ]
        forgotten = self._count - len(lines)
        if forgotten:
            lines.insert(len(marked), f"... {forgotten} earlier events")
        return "\n".join(lines)


def _receiver(cell: Cell, mail: Mail) -> str:
    """Return the name of the actor that a message is for. A message with a key is for an entity."""
    if cell.sharding is None or mail.ask is None:
        return cell.name
    chain = mail.ask.chain or chain_of(mail.ask)
    key = place_in(chain) or ""
    if not key.startswith(":"):
        return cell.name
    return cell.name.partition("/")[0] + repr(key)[1:-1][:KEY_LENGTH_MAX]


def _lighten(event: _Event) -> None:
    """Drop an event's references to a large message and to the sender's kernel."""
    mail = event.mail
    if mail is None or not event.what:
        return
    if mail.size > HELD_BYTES or bulk_fields(mail.message.__class__):
        event.what = f"<- {shown_name(mail.message)}(...) from {sender_name(mail)}"
        event.mail = None
    else:
        event.mail = Mail(mail.message, 0, 0, 0, 0, sender_name(mail))


def _line(what: str, mail: Mail | None) -> str:
    if mail is None:
        return shortened(what, LINE_LENGTH_MAX)
    if what == "timer":
        return f"{'is told' if isinstance(mail.message, Down | Up | LinkChanged) else 'timer'} {shown(mail.message)}"
    return f"<- {shown(mail.message)} from {sender_name(mail) or 'nobody'}"


def shown(message: Any) -> str:
    """Return a message as its author would write it. An `Opaque` is decoded if its class is loaded."""
    if isinstance(message, Opaque) and message.name:
        kind = kind_of(message)
        if kind is None:
            return f"{message.name}(...)"
        try:
            message = unpacked(message, kind)
        except (msgspec.MsgspecError, ValueError):
            return f"{message.name}(which does not fit {kind.__module__}.{kind.__qualname__})"
    return shortened(text_of(message), LINE_LENGTH_MAX)
