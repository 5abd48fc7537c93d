"""Runs a failed plan again, and finds the input after which it went wrong, with the inputs that led there.

An ordinary run keeps nothing about single inputs, and checks invariants only after a pass, which may handle many
messages. A plan repeats exactly. So the second run notes each input of each actor, and in the pass that is known to
fail it checks the invariants between the inputs, too.

The causal past of an input is Lamport's "happened before" (1978): the earlier inputs of the same actor, the input
during which its message was sent, and so on. Begin with `examine`.
"""

from __future__ import annotations

import bisect
import functools
import math
import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Literal, NamedTuple

import msgspec

from zactor.actor import Actor
from zactor.debug.display.commands import NO_MACHINE, command_form, step_in
from zactor.debug.display.formatting import Contents
from zactor.debug.display.shown import TEXT_LENGTH_MAX, own_message, text_of
from zactor.debug.replays.machine_steps import ShownStep
from zactor.errors import AskTimeout, ConnectionLost, UserError
from zactor.kernel.addresses import place_in
from zactor.kernel.cell import NOTHING, Cell, Mail, Wait, chain_of, mails_of, sender_name
from zactor.kernel.formats.machine_calls import MachineStep, machine_of
from zactor.kernel.formats.wire import decode_frame, unbundled
from zactor.kernel.observers import put_tap
from zactor.kernel.scheduler import Kernel
from zactor.message import SEQUENCE_BITS, Message, Opaque, encode, format_id
from zactor.recording.handlers import Code, handlers_of
from zactor.recording.machines import shapes_of
from zactor.recording.scan import RecordingFacts
from zactor.sim import runner
from zactor.sim.results.failure import FailurePlace
from zactor.sim.runner import SeedPlan, SeedResult
from zactor.sim.world import Log, ProcessWorld, Simulation
from zactor.topology.model import Instance, Topology
from zactor.topology.trials import fault_without_time

INPUTS_MAX = 200_000
"""The most inputs that are kept, in about 150 MB. Beyond that, the older half is forgotten."""

MAY_GO_UNNOTICED = frozenset(
    {"slow_disk", "full_disk", "fail_sync", "misdirect", "refuse", "slow", "far", "lose", "double", "reorder"}
    | {"fail_restore"}
)
"""The faults that do nothing until an operation, a frame or a datagram meets them."""

Sort = Literal["start", "message", "timer", "answer", "result"]
"""The sorts of inputs. A result is the end of a sleep, of a sync, or of another operation of the world."""


class ActorInput(msgspec.Struct, kw_only=True):
    """One input of a simulated actor. `number` is its position in the run, and other inputs are named by theirs."""

    number: int = 0
    at_ns: int = 0
    actor: str
    sort: Sort
    text: str  # of the message, of the answer, or of what has ended
    asked: str = ""  # the text of the message that an answer belongs to
    place: str = ""  # of the method of a state machine that takes the message's command
    sender: str = ""
    id: int = 0  # of the message; for an answer, of the ask
    attempt_of: int = 0  # if a router has sent the message: the id that its asker knows
    address: str = ""  # the name by which `replay` knows the actor that handles the message, if any
    is_opaque: bool = False  # whether the actor takes the message without reading it, as a balancer does
    source: int | None = None  # the input during which the message or the answer was sent, or the timer was set
    handler: int | None = None  # for an answer or a result: the input whose handler waits for it
    applies: int | None = None  # the input with the first command that a state machine applies during this one
    logs: list[Log] = []


class Examination(msgspec.Struct, kw_only=True):
    """The inputs of a failed run, by their numbers, up to the violation or the end.

    `blamed` has the inputs after which the violation showed: one, or one for each operation of a judge's evidence.
    """

    inputs: dict[int, ActorInput] = {}
    blamed: list[ActorInput] = []
    faults: list[tuple[int, str]] = []  # the time and the text of each fault that was done
    unnoticed: set[int] = set()  # the indices of the faults that have met no operation and no frame
    ends: list[tuple[int, str]] = []  # when the processes of nodes ended
    is_whole: bool = True  # no input was forgotten

    def place(self) -> FailurePlace | None:
        """Return where the violation showed, or None if it did not show after an input."""
        if not self.blamed:
            return None
        last = self.blamed[-1]
        handled = last if last.sort in ("message", "timer") else self.inputs.get(last.handler or 0)
        after = described(last)
        asks: list[ActorInput] = []
        if last.actor[:1] == "@" and last.sort in ("answer", "result"):  # a client's one handler runs all the time
            asks = self._asks_behind(last)
            handled = next(iter(asks), None)
            if asks and asks[-1].place:
                after += f", by {asks[-1].text} at {asks[-1].place}" if asks[1:] else f" at {asks[-1].place}"
        elif (command := self.inputs.get(last.applies or 0)) is not None:
            handled = command
            after = described(command)
        elif handled is not None and handled is not last:
            after += f" in the handler of {described(handled)}"
        if handled is None or not (handled.address and handled.id):
            return FailurePlace(actor=last.actor, at_ns=last.at_ns, after=after)
        innermost = next((each for each in reversed(asks[1:]) if each.address), None)
        return FailurePlace(
            actor=handled.address if handled.actor == last.actor else last.actor,
            at_ns=last.at_ns,
            after=after,
            replay=handled.address,
            stop_at=format_id(handled.id),
            inner_replay="" if innermost is None else innermost.address,
            inner_stop_at="" if innermost is None else format_id(innermost.id),
        )

    def _asks_behind(self, answer: ActorInput) -> list[ActorInput]:
        """Return the ask that an answer belongs to, the last ask that its handler had an answer to, and so on.

        An actor that has only passed the ask and its answer on is left out.
        """
        asked = self._ask_of(answer) if answer.sort == "answer" else None
        if asked is None:
            return []
        own = (each for each in reversed(self.inputs.values()) if each.handler == asked.number)
        inner = next((each for each in own if each.sort == "answer" and each.number < answer.number), None)
        deeper = [] if inner is None or inner.source is None else self._asks_behind(inner)
        return deeper if deeper and asked.is_opaque else [asked, *deeper]

    def _ask_of(self, answer: ActorInput) -> ActorInput | None:
        """Return the input at which an answered ask was handled. For an entity, that is a router's last attempt."""
        for each in reversed(self.inputs.values()):
            if each.sort == "message" and answer.id in (each.id, each.attempt_of):
                return each
        return None

    def past(self, because: str) -> list[ActorInput]:
        """Return the causal past of the violation in its order, or all inputs if no input is blamed.

        An invariant may compare actors that know nothing of each other. So the past of each actor that the sentence
        `because` names counts, too.
        """
        if not self.blamed:
            return list(self.inputs.values())
        last = self.blamed[-1].number
        horizons = dict.fromkeys(re.findall(r"[@\w][\w/-]*", because.partition("\n")[0]), last)
        horizons |= {each.actor: max(each.number, horizons.get(each.actor, 0)) for each in self.blamed}
        found = []
        for each in reversed(self.inputs.values()):
            if each.number <= horizons.get(each.actor, -1):
                found.append(each)
                if each.source is not None and (source := self.inputs.get(each.source)) is not None:
                    horizons[source.actor] = max(source.number, horizons.get(source.actor, 0))
        return found[::-1]


def described(given: ActorInput) -> str:
    """Return an input as a phrase, such as `Vote(term=3) from peer/1`."""
    match given.sort:
        case "message":
            text = f"{given.text} at {given.place}" if given.place else given.text
            return f"{text} from {given.sender}" if given.sender else text
        case "timer":
            return f"the timer {given.text}"
        case "answer":
            return f"the answer {given.text} from {given.sender} to {given.asked}"
    return given.text


def examine(topology: Topology, plan: SeedPlan, result: SeedResult) -> Examination:
    """Run a plan that has failed with `result` again, and return its inputs. Blame none if it does not fail alike."""
    witness = _Witness(result)
    again = runner.run(topology, plan, witness.hear, witness.watch)
    if again.wrong_ns != result.wrong_ns:
        witness.found.blamed = []
    return witness.found


def located(topology: Topology, plan: SeedPlan, result: SeedResult) -> SeedResult:
    """Return the result of a plan with its `place`, if the result is a violation that has one."""
    if result.wrong_ns is None:
        return result
    return msgspec.structs.replace(result, place=examine(topology, plan, result).place())


class _OpenFault(NamedTuple):
    """A fault that nobody has noticed yet. It is noticed if the result of `effects` exceeds `before` in time."""

    effects: Callable[[], int]
    before: int
    until_ns: float


class _Witness:
    """Collects the inputs of all processes of a run, and joins each to the input that has caused it."""

    def __init__(self, result: SeedResult) -> None:
        self.found = Examination()
        self.texts = _Texts()
        self.submits: dict[tuple[int, int], int] = {}  # by session and sequence number: the last input with that submit
        self._wrong_ns = result.wrong_ns
        self._evidence = {(end.client, end.at_ns) for end in result.evidence}
        self._sim: Simulation | None = None
        self._world: ProcessWorld | None = None  # the process that had the last input
        self._current: ActorInput | None = None  # the last input, until its pass has ended
        self._look: Callable[[ProcessWorld], None] | None = None  # the runner's check of the invariants
        self._open_faults: dict[int, _OpenFault] = {}  # by their indices
        self._count = 0
        self._is_over = False
        self._last: dict[str, int] = {}  # by actor
        self._handlers: dict[int, int] = {}  # by the id of a message: the input at which its handler began
        self._answers: dict[int, int] = {}  # by the id of an ask: the input during which its answer left
        self._ids: dict[int, list[tuple[int, int]]] = {}  # by incarnation: the last used id before each input

    def watch(self, kernel: Kernel, _instances: Sequence[Instance]) -> None:
        """Watch a new incarnation of a process."""
        world = kernel.world
        assert isinstance(world, ProcessWorld)
        self._sim = world.sim
        if world.sim.after != self._after_pass:
            self._look = world.sim.after
            world.sim.after = self._after_pass
        put_tap(kernel, _InputTap(world, self))
        world.hooks.around_machine = self._around_machine

    def _around_machine(self, step: MachineStep, call: Callable[[], Any]) -> Any:
        if self._current is not None and self._current.applies is None and step.submits:
            self._current.applies = self.submits.get(step.submits[0])
        return call()

    def hear(self, log: Log) -> None:
        """Keep a fault, or a log event of the current input."""
        at_ns, _, node, _, fields = log
        if self._is_past(at_ns):
            return
        if node == "nemesis" and fields.get("what") == "done":
            text = fault_without_time(fields["fault"])
            if self._sim is not None:
                self._open_fault(self._sim)
            self.found.faults.append((at_ns, text))
        elif self._current is not None and self._current.actor == node:
            self._current.logs.append(log)
            if (node, at_ns) in self._evidence and "operation" in fields and self._current not in self.found.blamed:
                self.found.blamed.append(self._current)

    def add(self, world: ProcessWorld, given: ActorInput) -> None:
        """Note an input just before the actor takes it."""
        sim = world.sim
        if self._current is not None and self._world is world and sim.now_ns == self._wrong_ns and not self._evidence:
            with suppress(UserError):  # if the invariant has a bug, the check after the pass reports that
                self._check(world)
        if self._is_past(sim.now_ns):
            return
        self._count += 1
        given.number = self._count
        given.at_ns = sim.now_ns
        self._world = world
        self._current = given
        self.found.inputs[given.number] = given
        self._last[given.actor] = given.number
        sequence = world.kernel.sequence
        self._ids.setdefault(sequence >> SEQUENCE_BITS, []).append((sequence, given.number))
        if given.sort in ("message", "timer"):
            self._handlers[given.id] = given.number
        if given.attempt_of:
            self._handlers[given.attempt_of] = given.number
        if len(self.found.inputs) > INPUTS_MAX:
            self._forget_up_to(self._count - INPUTS_MAX // 2)

    def sender_of(self, number: int) -> int | None:
        """Return the input during which the message with this id was sent."""
        ids = self._ids.get(number >> SEQUENCE_BITS, [])
        index = bisect.bisect_left(ids, (number, 0))
        return ids[index - 1][1] if index else None

    def handler_of(self, number: int) -> int | None:
        """Return the input at which the handler of the message with this id began."""
        return self._handlers.get(number)

    def answer_to(self, number: int) -> int | None:
        """Return the input during which the ask with this id was answered."""
        if number in self._answers:
            return self._answers.pop(number)
        return self._answerer_of(number)  # it came in no frame, or through a router

    def _answerer_of(self, number: int) -> int | None:
        """Return the last input of the actor that has taken the ask with this id."""
        asked = self.found.inputs.get(self._handlers.get(number, 0))
        return None if asked is None else self._last[asked.actor]

    def note_answer(self, number: int) -> None:
        """Note that the answer to the ask with this id leaves its process now."""
        answerer = None if self._is_over else self._answerer_of(number)
        if answerer is not None:
            self._answers[number] = answerer

    def _open_fault(self, sim: Simulation) -> None:
        """Begin to look for the effects of the fault that was done just now."""
        self._notice_faults(sim.now_ns)
        _, fault, processes, _ = sim.hits[-1]
        until_ns = sim.now_ns + (fault.for_ns or math.inf)
        index = len(self.found.faults)
        if fault.do in MAY_GO_UNNOTICED:

            def effects() -> int:
                return sim.acted[fault.do] + sim.datagrams.met[fault.do]

            self._open_faults[index] = _OpenFault(effects, effects(), until_ns)
        elif fault.do == "stall_disk":  # it is counted only at its end, which may lie after the failure
            machines = [sim.machines[each] for each in processes if each in sim.machines]
            self._open_faults[index] = _OpenFault(lambda: sum(len(each.files) for each in machines), 0, until_ns)
        self.found.unnoticed.update(self._open_faults)

    def _notice_faults(self, now_ns: int) -> None:
        for index, fault in list(self._open_faults.items()):
            is_noticed = fault.effects() > fault.before
            if is_noticed:
                self.found.unnoticed.remove(index)
            if is_noticed or now_ns > fault.until_ns:
                del self._open_faults[index]

    def _is_past(self, now_ns: int) -> bool:
        self._is_over = self._is_over or (self._wrong_ns is not None and now_ns > self._wrong_ns)
        return self._is_over

    def _after_pass(self, world: ProcessWorld) -> None:
        if not self._is_over:
            self._notice_faults(world.sim.now_ns)
        self._check(world)
        self._current = None
        if not self._is_past(world.sim.now_ns) and len(world.sim.ends) > len(self.found.ends):
            self.found.ends = list(world.sim.ends)

    def _check(self, world: ProcessWorld) -> None:
        """Check the invariants, and blame the current input if the run has gone wrong since the last check."""
        if self._look is not None:
            self._look(world)
        if world.sim.wrong_ns is not None and not self._is_over:
            self._is_over = True
            blamed = self._current
            if blamed is None or self._world is not world:  # the invariant reads a clock, or another process has ended
                text = "a pass in which no actor had an input"
                blamed = ActorInput(
                    number=self._count, at_ns=world.sim.now_ns, actor=world.process, sort="result", text=text
                )
            self.found.blamed.append(blamed)

    def _forget_up_to(self, last: int) -> None:
        self.found.is_whole = False
        self.found.inputs = {number: each for number, each in self.found.inputs.items() if number > last}
        self._handlers = {key: number for key, number in self._handlers.items() if number > last}
        self._answers = {key: number for key, number in self._answers.items() if number > last}
        self._ids = {key: [(first, number) for first, number in ids if number > last] for key, ids in self._ids.items()}


class _InputTap:
    """The tap of one kernel, which shows each input to a witness.

    A tap sees only which messages a turn is offered. So the handlers are wrapped, which shows when each begins.
    """

    def __init__(self, world: ProcessWorld, witness: _Witness) -> None:
        self.is_new_turn = True
        self._world = world
        self._witness = witness
        self._wrapped: set[Cell] = set()
        self._timers: set[int] = set()  # the ids of the timers whose handlers have not begun

    def input(self, cell: Cell, kind: str, *values: Any) -> None:
        if kind == "timer" and values[0].sender is cell:  # else it is a notice, such as `Down`
            self._timers.add(values[0].id)
        elif kind == "start":
            self._witness.add(self._world, ActorInput(actor=cell.name, sort="start", text="its start"))
        elif kind == "boot" and cell not in self._wrapped:
            self._wrapped.add(cell)
            self._witness.texts.note_actor(cell)
            functions = {handler.function: self._watched(cell, handler.function) for handler in cell.handlers.values()}
            cell.handlers = {
                message: msgspec.structs.replace(handler, function=functions[handler.function])
                for message, handler in cell.handlers.items()
            }

    def _watched(self, cell: Cell, function: Callable[..., Any]) -> Callable[..., Any]:
        @functools.wraps(function)
        def watched(actor: Actor, *values: Any) -> Any:
            for mail in mails_of(cell.kernel.current):
                step = step_in(cell, mail.message)
                given = self._message(cell, mail, step)
                self._witness.add(self._world, given)
                if step is not None:
                    self._witness.submits |= dict.fromkeys(step.submits, given.number)
            return function(actor, *values)

        return watched

    def _message(self, cell: Cell, mail: Mail, step: MachineStep | None) -> ActorInput:
        is_timer = mail.id in self._timers
        self._timers.discard(mail.id)
        return ActorInput(
            actor=cell.name,
            place="" if step is None else ShownStep(step).place,
            sort="timer" if is_timer else "message",
            text=self._witness.texts.of_message(own_message(cell, mail.message), cell.name),
            sender=sender_name(mail) or "",
            id=mail.id,
            attempt_of=0 if cell.sharding is None else mail.cause,
            address=_address(cell, mail),
            is_opaque=mail.message.__class__ is Opaque,
            source=self._witness.handler_of(mail.cause) if is_timer else self._witness.sender_of(mail.id),
        )

    def settled(self, cell: Cell, _count: int) -> int:
        """Show the first result that waits for an actor. The kernel then asks again for the next."""
        assert cell.inputs
        wait, value, error = cell.inputs[0]
        given = ActorInput(actor=cell.name, sort="result", text="a sync" if wait is None else "an await")
        if wait is not None and wait.target is not None and wait.message is not None:
            given.sort = "answer"
            if error is None:
                given.text = self._witness.texts.of_answer(value, wait.message, wait.target.name)
            else:
                given.text = f"{type(error).__name__}({str(error)!r})"
            given.asked = self._witness.texts.of_message(wait.message, wait.target.name)
            given.sender = wait.target.name
            given.id = wait.id
            if not isinstance(error, AskTimeout | ConnectionLost):  # else an answer may have left, but has not come
                given.source = self._witness.answer_to(wait.id)
        given.handler = self._witness.handler_of(_waiting_mail(cell, wait).id)
        self._witness.add(self._world, given)
        return 1

    def sent(self, _process: str, frame: bytes, *_blobs: object) -> None:
        decoded = decode_frame(frame)
        for letter in unbundled(decoded.letters):
            if decoded.names[letter.kind].startswith(("$reply", "$error")):
                self._witness.note_answer(letter.id)

    def reading(self, _cell: Cell, value: Any) -> Any:
        return value

    def mail(self, *_values: object) -> None:
        pass

    taken = output = operation = received = dropped = withdrawn = returned = flush = mail


class _Texts:
    """Describes messages and answers. The encoded commands of a state machine are shown decoded, as in a trace."""

    def __init__(self) -> None:
        self._contents = Contents()
        self._cells: dict[str, Cell] = {}  # of the peers

    def note_actor(self, cell: Cell) -> None:
        """Learn the types of an actor's state machine, if the actor has one."""
        kind: type = cell.kind
        machine = machine_of(kind, cell.given)
        if machine is not None:
            self._cells[cell.name] = cell
            code = Code([cell.name], handlers_of(kind))
            self._contents.add(RecordingFacts(code=[code], machines=[([cell.name], shapes_of(machine))]))

    def of_message(self, message: Message[Any], target: str) -> str:
        """Return the text of a message to `target`. A command for a user's machine stands for its message."""
        if (step := step_in(self._cells.get(target), message)) is not None:
            return repr(ShownStep(step))[:TEXT_LENGTH_MAX]
        if not self._has_commands(message, target):
            return _text(message)
        return self._contents.text(message.wire, encode(message), [target])[:TEXT_LENGTH_MAX]

    def of_answer(self, value: Any, message: Message[Any], target: str) -> str:
        """Return the text of the answer that `target` has given to a message."""
        if (step := step_in(self._cells.get(target), message)) is not None:
            return ShownStep(step).result_text(value)[:TEXT_LENGTH_MAX]
        if not self._has_commands(message, target):
            return _text(value)
        return self._contents.answer(message.wire, encode(value), [target], is_error=False)[:TEXT_LENGTH_MAX]

    def _has_commands(self, message: Message[Any], target: str) -> bool:
        machine = self._contents.machine_of([target])
        return machine is not NO_MACHINE and command_form(message.wire, machine) is not None


def _text(value: object) -> str:
    try:
        return text_of(value)
    except Exception:  # a user's `__repr__` must not fail the actor, or the run would differ
        return f"{type(value).__name__}(...)"


def _address(cell: Cell, mail: Mail) -> str:
    """Return the name by which `replay` knows the actor that handles a message, or "" if no replay has the message."""
    if cell.sharding is None:
        return cell.name if cell.recorded else ""
    place = place_in(chain_of(mail.ask))
    if place is None or place[:1] == "#":  # the message is for a shard, and for no entity
        return ""
    return cell.name.partition("/")[0] + place


def _waiting_mail(cell: Cell, wait: Wait | None) -> Mail:
    """Return the message whose handler goes on when a wait ends. Without a wait, a sync of `disk.commit` has ended."""
    if wait is None:
        return NOTHING if cell.disk is None else cell.disk.synced_cause
    return (wait.mail or NOTHING) if wait.task is None else wait.task.mail
