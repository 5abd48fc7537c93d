"""`MachineAdapter` is the `StateMachine` that runs a typed `Machine`: it decodes calls, and encodes answers."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, TypeAlias

import msgspec
from msgspec.structs import astuple

from zactor.classes.handlers import Handler
from zactor.errors import Refused
from zactor.kernel.formats.layouts import LayoutMismatch
from zactor.kernel.formats.machine_calls import (
    CallCodec,
    codec_of,
    decode_call,
    encode_failure,
    encode_refused_call,
    level_of,
)
from zactor.message import UNDECODABLE, encode
from zactor.replication.guards.machine_guard import UnfitCode
from zactor.replication.machines import snapshots
from zactor.replication.machines.definitions import (
    Definition,
    decode_definition,
    definition_of,
    new_version,
    put_in_force,
    running_class,
)
from zactor.replication.machines.digests import digest_of
from zactor.replication.machines.machine import Machine
from zactor.replication.messages import MachineFailed, Unavailable
from zactor.replication.requests.sessions import LEADER_SESSION
from zactor.replication.statemachine import Adapter, Entry
from zactor.values.storing.changes import Migration, Shapes, are_current
from zactor.values.storing.stored import loads
from zactor.values.texts.text import did_you_mean

_Methods: TypeAlias = dict[str, tuple[CallCodec, Callable[..., Any]]]
"""By the name of a method: its codec, and a function that takes the machine and all fields by position."""


class _Unreadable(Exception):
    """A call is malformed, or its arguments do not fit its method."""


class MachineAdapter(Adapter):
    """Runs a machine of the class `kind`, whose `settings` are converted already. Raises `UserError`.

    `machine` is the user's object. Its class is that of the definition `in_force`, which may be a base of `kind`. It
    has no attributes before the first definition. `wanted` is the definition of this peer's code and settings.
    """

    kind: type[Machine]

    def __init__(self, kind: type[Machine], settings: dict[str, Any]) -> None:
        self.kind = kind
        self.machine = object.__new__(kind)
        self.machine.entry = Entry(0, 0, LEADER_SESSION, b"")
        self.wanted = definition_of(kind, settings)
        self.in_force: Definition | None = None
        self._wanted_commands = _methods_of(kind, self.wanted.commands)
        self._commands: _Methods = {}
        self._queries: _Methods = {}
        self._screens = [self._wanted_commands]
        self._new_versions: list[int] = []

    # --- calls
    def apply(self, entries: Sequence[Entry]) -> list[bytes]:
        """Apply commands, and the definitions that the leader has proposed."""
        machine = self.machine
        answers = []
        for entry in entries:
            machine.entry = entry
            if entry.session == LEADER_SESSION:
                self._define(decode_definition(entry.body))
                answers.append(b"")
            else:
                answers.append(self._result(entry.body, self._commands, entry.index))
        return answers

    def query(self, body: bytes) -> bytes:
        """Answer a query. Raises `Unavailable` before the first definition, so that the client asks again."""
        if self.in_force is None:
            raise self._unavailable()
        return self._result(body, self._queries, self.machine.entry.index)

    def _result(self, body: bytes, methods: _Methods, index: int) -> bytes:
        """Run a call. Old and new code must give the same bytes, so no text names the class of the machine."""
        try:
            codec, function, message = self._read(body, methods)
            answer = function(self.machine, *astuple(message))
        except _Unreadable as problem:
            if methods is self._commands:  # the leader has read it, so its client may have an answer
                raise UnfitCode(f"this code cannot read a command of the log: {problem}") from None
            return encode_failure(index, Refused(str(problem)))
        except Refused as refusal:
            return encode_failure(index, refusal)
        try:
            return codec.encode_answer(index, answer)
        except (TypeError, ValueError) as problem:  # the method has run to its end, so the state is whole
            lost = MachineFailed(f"{codec.name} has run, but its answer is lost: {problem}")
            return encode_failure(index, lost)

    def _read(self, body: bytes, methods: _Methods) -> tuple[CallCodec, Callable[..., Any], Any]:
        """Decode a call of one of these methods. Raises `_Unreadable`, and `Refused` for another name."""
        try:
            call = decode_call(body)
        except UNDECODABLE:
            raise _Unreadable("this machine is typed; call it through a MachineClient") from None
        try:
            if call.name in methods:
                codec, function = methods[call.name]
                return codec, function, codec.decode(call)
            if not call.name:
                raise Refused(msgspec.msgpack.decode(call.fields, type=str))
        except (*UNDECODABLE, LayoutMismatch) as problem:
            raise _Unreadable(f"{call.name} cannot take these arguments: {problem}") from None
        raise self._unknown(call.name, "query" if methods is self._queries else "command", methods)

    def _unknown(self, name: str, sort: str, methods: _Methods) -> Refused:
        """Return the refusal of a name that the definition in force lacks."""
        if self.in_force is None:
            return self._unavailable()
        hint = did_you_mean(name, methods) or f" A new {sort} begins to work when all peers have its code."
        return Refused(f"version {self.in_force.version} of the machine has no {sort} {name[:100]!r}.{hint}")

    def _unavailable(self) -> Unavailable:
        return Unavailable("the machine has not got its settings from the log yet")

    def _screen_for_log(self, body: bytes) -> bytes:
        """Return a command, or else its refusal. Either definition may be in force when the command is applied."""
        try:
            for methods in self._screens:
                codec, _, message = self._read(body, methods)
                if codec.is_packed:
                    codec.check_objects(body, message)
        except (_Unreadable, Refused, TypeError) as problem:
            return encode_refused_call(str(problem))
        return body

    def end_session(self, session: int) -> None:
        """Tell the machine that a session has ended."""
        if self.in_force is not None:
            self.machine.end_session(session)

    def events(self) -> list[Any]:
        """Return each version that has come into force since the last call."""
        events, self._new_versions = self._new_versions, []
        return events

    # --- definitions
    def definition_marks(self) -> tuple[int, int]:
        """Return the marks of the definition in force, which is 0 before the first, and of the wanted one."""
        return 0 if self.in_force is None else self.in_force.mark, self.wanted.mark

    def definition_entry(self) -> bytes:
        """Return the command by which the leader puts its definition in force."""
        return encode(self.wanted)

    def _define(self, definition: Definition) -> None:
        old = self.in_force
        if old is not None and (old == definition or old.version > definition.version):
            return  # a leader that has not yet applied a definition may have proposed another behind it
        put_in_force(self.machine, self.kind, old, definition)
        self._go_by(definition)
        if old is None or old.version != definition.version:
            self._new_versions.append(definition.version)

    def _go_by(self, definition: Definition | None) -> None:
        self.in_force = definition
        running = self.machine.__class__
        queries = [name for name, handler in running.__zactor_calls__.items() if level_of(handler.message)]
        self._commands = {} if definition is None else _methods_of(running, definition.commands)
        self._queries = _methods_of(running, queries)
        self._screens = [] if definition is None else [self._commands]
        if definition != self.wanted:
            self._screens.append(self._wanted_commands)

    # --- the state
    def snapshot(self) -> Iterator[bytes]:
        """Yield the state in small parts."""
        return snapshots.parts_of(vars(self.machine), self.in_force, self.machine.entry)

    def restore(self, parts: Iterable[bytes]) -> None:
        """Replace the state. Raises `UnfitCode` if the code cannot act as the version that wrote the snapshot."""
        slices, closing = snapshots.records_in(parts)
        definition = closing.definition
        attributes: dict[str, Any] = {}
        running = self.kind
        if definition is not None:
            running_class(self.kind, definition)  # a missing version explains more than a missing class
            try:
                attributes = snapshots.attributes_in(slices, self._reader(closing.shapes, definition.version))
            except ValueError as problem:
                raise UnfitCode(str(problem)) from None
            running = running_class(self.kind, definition, attributes)
        self.machine.__class__ = running
        self.machine.__dict__ = attributes
        self.machine.entry = closing.entry
        self._go_by(definition)

    def _reader(self, shapes: Shapes, version: int) -> Any:
        """Return the function that reads a stored value. Only a newer version may have other classes in the state."""
        changed = [name for name, shape in shapes.items() if not are_current({name: shape})]
        if not changed:
            return loads
        if self.kind.__zactor_version__ == version:
            _, _, name = changed[0].partition(":")
            what = f"the class {name} of the state has changed in version {version} of {self.kind.__name__}"
            raise UnfitCode(f"{what}: {new_version(self.kind, version)}")
        migration = Migration(shapes, "", is_upgrade=False)

        def read(content: bytes, other: Callable[[int], Any]) -> Any:
            value = migration.read(content, other)
            if migration.has_run_factory:
                raise UnfitCode(
                    "a new field of the state has a default_factory, which each peer would call on its own; "
                    "give the field a constant default, and set it in `upgrade`"
                )
            return value

        return read

    def digest(self) -> int:
        """Return a checksum of the whole state."""
        return digest_of(vars(self.machine))

    def digest_of(self, part: int) -> int:
        """Return a checksum of one part of the state."""
        return digest_of(vars(self.machine), part, self.DIGEST_PARTS)


def _methods_of(kind: type[Machine], names: Iterable[str]) -> _Methods:
    handlers = kind.__zactor_calls__
    return {name: (codec_of(handlers[name].message), _by_position(handlers[name])) for name in names}


def _by_position(handler: Handler) -> Callable[..., Any]:
    """Return the method itself, unless it has parameters after `*`."""
    if handler.shortcut is not None:
        _, direct = handler.shortcut
        return direct
    names = handler.message.__struct_fields__  # type: ignore[attr-defined]
    return lambda machine, *values: handler.function(machine, handler.message(**dict(zip(names, values, strict=True))))
