"""Checks the invariants of a stage after each turn, and keeps the changes that explain a broken one.

A turn may take many messages, and the test should learn which of them did the harm. So the check also runs between the
inputs of a turn: any of them could have been the last one. That does not hold for an actor with work at the end of its
turn, such as `on_turn_end` or a commit, which is checked only there.

An error must not pass through the kernel. So the checks keep the first error, and the stage raises it after the event.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from zactor.actor import Actor
from zactor.debug.changes.attributes import attributes_of, subject_of
from zactor.debug.changes.change_texts import attribute_of, change_texts
from zactor.debug.changes.changes import Change, ChangeFinder
from zactor.debug.display.shown import own_message
from zactor.errors import UserError
from zactor.judges.invariants import Invariant, broken, call_method, checked_invariant, invariant_named
from zactor.judges.subjects import RunningActors, SubjectWatch
from zactor.kernel.actors.timing import keeps_shards
from zactor.kernel.caller import halt, watch_inputs
from zactor.kernel.cell import NOTHING, Cell, Mail, sender_name
from zactor.kernel.hooks import InputPlace
from zactor.kernel.scheduler import Kernel
from zactor.sim.world import Log
from zactor.testing.probe import Listener
from zactor.testing.story import shown
from zactor.testing.worlds import StageBackend
from zactor.values.texts.text import one_line

CHANGES_EACH = 3
"""So many of the last changes of each attribute are kept. Else heartbeats would hide the rare change of a role."""

LINES_MAX = 30
"""The most inputs whose changes an error shows: less than a screen."""

_INPUT_WORDS: dict[InputPlace, str] = {
    "message": "",
    "timer": "the timer ",
    "result": "an await in the handler of ",
    "command": "the cancellation of ",
    "turn": "the turn that ended with ",
}


class BrokenInvariant(AssertionError):
    """Raised when an invariant that was registered with `Stage.add_invariant` is violated.

    The error shows which message broke the invariant. It also lists the latest changes to the actors' attributes.

    The attribute `because` holds the description of the problem, as your invariant function returned it.
    """

    because: str = ""


class _ChangingInput(NamedTuple):
    """An input that has changed an actor. `number` counts such inputs of all actors."""

    number: int
    at_ns: int
    actor: str
    text: str
    changes: list[Change]


class StageInvariants:
    """The invariants of one stage. `error` is the first violation, or the first bug in an invariant."""

    def __init__(self, backend: StageBackend) -> None:
        self._backend = backend
        self._local: dict[str, Invariant] = {}
        self._global: dict[str, Invariant] = {}
        self._finders: dict[str, ChangeFinder] = {}  # by actor; a restart is compared with the object before it
        self._last_changes: dict[tuple[str, str], deque[_ChangingInput]] = {}  # by actor and attribute
        self._count = 0
        self._last_input = NOTHING  # of the running turn
        self.error: Exception | None = None
        self.subjects = SubjectWatch(self._file_of)

    def add(self, given: Any) -> None:
        """Add a function, a class or the name of an invariant, and check it at once. Raises `UserError`."""
        if isinstance(given, str):
            name = given
            invariant = invariant_named(given, Path.cwd())
        else:
            name = getattr(given, "__name__", type(given).__name__)
            invariant = checked_invariant(given, name)
        if name in self._local or name in self._global:
            name += f" #{len(self._local) + len(self._global) + 1}"
        for method, reader in (("see_files", self._file_of), ("see_folders", self._folder_of)):
            if hasattr(invariant, method):
                call_method(name, getattr(invariant, method), reader)
        if hasattr(invariant, "hear"):
            self._backend.listen(partial(self._pass_on, name, invariant.hear))
        invariants = self._local if getattr(invariant, "is_local", False) else self._global
        invariants[name] = invariant
        self.subjects.watch(invariants, name, may_have_shards=True)
        for kernel in self._backend.kernels().values():
            self.attach(kernel)
            cells = self._ready(kernel)
            for cell in cells:
                self._changes_of(cell)  # later changes count from here
            if cells and self.error is None:
                self._check(kernel, lambda: "when it was added")

    def attach(self, kernel: Kernel) -> None:
        """Follow the turns of a process, unless that process is a client."""
        if kernel.process[:1] != "@":
            watch_inputs(kernel, self._after_input)

    def _after_input(self, cell: Cell, mail: Mail, place: InputPlace) -> None:
        """Note the changes of an input or of the end of a turn, and check. An error halts the kernel."""
        is_end = place == "turn"
        if is_end and mail is not NOTHING and mail is not self._last_input:
            place = "message"  # the kernel reports the last message of a turn only with its end
        self._last_input = NOTHING if is_end else mail
        if self.error is None:
            self._follow(cell, mail, place, is_end=is_end)
        if self.error is not None:
            halt(cell.kernel)

    def _follow(self, cell: Cell, mail: Mail, place: InputPlace, *, is_end: bool) -> None:
        text = partial(_input_text, cell, mail, place)
        if changes := self._changes_of(cell):
            self._count += 1
            changed = _ChangingInput(self._count, self._backend.heap.now_ns, cell.name, text(), changes)
            for attribute in set(map(attribute_of, changes)):
                self._last_changes.setdefault((cell.name, attribute), deque(maxlen=CHANGES_EACH)).append(changed)
        if is_end or not (cell.has_turn_end or cell.soon):
            self._check(cell.kernel, lambda: f"in {cell.name}, after {text()}")

    def _changes_of(self, cell: Cell) -> list[Change]:
        """Return how an actor has changed since the last call. Shards have only zactor's own state."""
        if not _is_shown(cell) or cell.sharding is not None or keeps_shards(cell):
            return []
        if cell.name not in self._finders:
            self._finders[cell.name] = ChangeFinder()
        return self._finders[cell.name].look(attributes_of(subject_of(cell.actor)))

    def _check(self, kernel: Kernel, where: Callable[[], str]) -> None:
        """Call the invariants after an event in a process, and set `error`. `where` describes that event."""
        try:
            found = broken(self._local, self._actors(kernel))
            if found is None and self._global:
                found = broken(self._global, self._actors(*self._backend.kernels().values()))
        except UserError as bug:
            bug.add_note(self._explanation(where()))
            self.error = bug
            return
        if found is not None:
            name, because = found
            violation = BrokenInvariant(f"the invariant {name} is broken: {because}\n{self._explanation(where())}")
            violation.because = because
            self.error = violation

    def _explanation(self, where: str) -> str:
        """Return the time and the place of an error, and a line for each of the last inputs with changes."""
        kept = {each.number: each for own in self._last_changes.values() for each in own}
        last = [kept[number] for number in sorted(kept)[-LINES_MAX:]]
        lines = [f"at {self._backend.heap.now_ns / 1e9:.6f} s {where}"]
        if last:
            lines.append(f"the last changes ({len(last)} of {self._count:,}):")
        width = max((len(each.actor) for each in last), default=0)
        for each in last:
            changes = "; ".join(change_texts(each.changes))
            lines.append(one_line(f"{each.at_ns / 1e9:11.6f}  {each.actor:<{width}}  {each.text}  {changes}"))
        return "\n".join(lines)

    def _ready(self, kernel: Kernel) -> list[Cell]:
        """Return the actors of a process that invariants get. A process with damaged files promises nothing."""
        if kernel.process[:1] == "@" or self._backend.is_damaged(kernel.process):
            return []
        return list(filter(_is_shown, kernel.cells.values()))

    def _actors(self, *kernels: Kernel) -> RunningActors:
        actors = self.subjects.new_actors()
        for kernel in kernels:
            actors.update((cell.name, cell.actor) for cell in self._ready(kernel) if cell.actor is not None)
        return actors

    def _pass_on(self, name: str, hear: Callable[[Log], object], log: Log) -> None:
        """Give a log event to an invariant. An error is kept, since raising it here would fail the logging actor."""
        try:
            call_method(name, hear, log)
        except UserError as bug:
            self.error = self.error or bug

    def _file_of(self, actor: Actor, file: str) -> bytes:
        cell = actor._cell
        return bytes(self._backend.disk_of(cell.kernel.process).files.get((cell.folder, file), b""))

    def _folder_of(self, actor: Actor) -> dict[str, bytes]:
        cell = actor._cell
        files = self._backend.disk_of(cell.kernel.process).files
        return {name: bytes(content) for (folder, name), content in files.items() if folder == cell.folder}


def _is_shown(cell: Cell) -> bool:
    """Return whether invariants get an actor: it is ready, and no probe."""
    return cell.state == "ready" and cell.kind is not Listener


def _input_text(cell: Cell, mail: Mail, place: InputPlace) -> str:
    """Describe the input that an actor has just handled."""
    if mail.message is None and place == "turn":
        return "the end of its turn"
    if mail.message is None:
        return "its start" if cell.state == "ready" else "its start or its stop"
    message = shown(own_message(cell, mail.message))
    sender = sender_name(mail)
    return _INPUT_WORDS[place] + (message if sender in (None, cell.name) else f"{message} from {sender}")
