"""Opens the bytes in the messages and logs of Raft and Paxos, so that tools show the commands of the state machine.

A command lies three levels deep: an entry has a batch, a batch has records of sessions, and a record has bodies. The
classes of these levels stand above this package, but their encodings are stored data, and never change. So this file
reads them as plain values, and `tests/debug/test_commands.py` holds it against the classes. The types of the bodies
come from `zactor.recording.machines`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

import msgspec

from zactor.debug.display.envelopes import NamedValue, ShownField
from zactor.debug.display.plain import arms_of, decoded, decoded_layout, item_layout, stored_for_people
from zactor.kernel.cell import Cell
from zactor.kernel.formats.machine_calls import MachineStep
from zactor.message import UNDECODABLE, decoder
from zactor.recording.machines import BodyShape, MachineShapes, shapes_of
from zactor.recording.values import LostValue
from zactor.values.secrets.secret import hidden

NO_MACHINE = MachineShapes()


class EntryCommands(NamedTuple):
    """The content of an entry or a slot. `time_ns` is its time of day, or 0 for an entry of the algorithm."""

    time_ns: int
    commands: list[Any]


# --- bodies
def opened(body: Any, shape: BodyShape) -> Any:
    """Return a body as a value of its type. Without a type that fits: as text, as plain values, or as it is."""
    if body.__class__ is not bytes:
        return body  # it is too long for its recording
    if shape.form:
        return _typed(body, shape)
    value = _plain(body)
    return _named(value, decoded_layout(shape.layout), shape) if shape.layout else value


def _typed(body: bytes, shape: BodyShape) -> Any:
    """Return a value of `kernel/formats/machine_calls.py`, or a definition, as people know it."""
    match shape.form, decoded(body):
        case "call", ["", _, str(because), *_]:
            return NamedValue("RefusedCall", {"because": because})
        case "call", [str(name), bytes(layout), list(values), *_]:
            fields = _fields_of(values, decoded_layout(layout), shape) or ()
            return NamedValue(name, {each.name: _named(each.value, each.layout, shape) for each in fields})
        case "call", {"version": int(version), "settings": dict(settings), "attributes": dict(attributes)}:
            given = {name: stored_for_people(attributes[name]) for name, is_given in settings.items() if is_given}
            return NamedValue("Definition", {"version": version, "settings": given})
        case "result", [int(), "", bytes(layout), answer, *_]:
            return _named(answer, decoded_layout(layout), shape) if layout else answer
        case "result", [int(), str(failure), _, [str(text), _], *_]:
            return NamedValue(failure.rpartition(".")[2], {"because": text})
    return _plain(body)


def name_of(command: Any) -> str:
    """Return the name of an opened command or query, or "" if its type is not known."""
    return command.name if isinstance(command, NamedValue) else ""


def places_of(commands: list[Any], shape: BodyShape) -> str:
    """Return the places of the user's methods that take some opened commands, such as `tally.py:12`, or ""."""
    places = (shape.places.get(name_of(each)) or shape.places.get("") for each in commands)
    return ", ".join(dict.fromkeys(filter(None, places)))


def _plain(body: bytes) -> Any:
    """Decode a body as JSON, text or msgpack. A single byte of text is valid msgpack, too, so text comes first."""
    try:
        text: str = hidden(body.decode())
    except UnicodeDecodeError:
        value = decoded(body)
        return body if isinstance(value, LostValue) else value
    if text.startswith(("{", "[")):
        try:
            return msgspec.json.decode(text)
        except (msgspec.DecodeError, RecursionError):
            return text
    return text if "".join(text.split()).isprintable() else body


def _named(value: Any, layout: Any, shape: BodyShape) -> Any:
    """Replace each part of a value that fits exactly one struct of its layout by a `NamedValue`."""
    if not isinstance(value, list | dict):
        return value
    arms = arms_of(layout)
    fitting = [(arm[1], fields) for arm in arms if (fields := _fields_of(value, arm, shape)) is not None]
    if len(fitting) == 1:
        name, fields = fitting[0]
        if name in shape.enclosing:
            return NamedValue(name, {field.name: opened(field.value, shape) for field in fields})
        return NamedValue(name, {field.name: _named(field.value, field.layout, shape) for field in fields})
    inner = item_layout(arms)
    if isinstance(value, dict):
        return {key: _named(each, inner, shape) for key, each in value.items()}
    return [_named(each, inner, shape) for each in value]


def _fields_of(value: list[Any] | dict[Any, Any], layout: Any, shape: BodyShape) -> list[ShownField] | None:
    """Return the fields of a value that fits the layout of a struct, or None. An older value may have fewer fields."""
    if layout[0] != ("array" if isinstance(value, list) else "object"):
        return None
    _, name, fields, *_ = layout
    tag = shape.tags.get(name)
    types = {field: inner for field, inner, *_ in fields}
    if isinstance(value, list):
        tags = [] if tag is None else value[:1]
        if len(value) > len(tags) + len(types):
            return None
        given = dict(zip(types, value[len(tags) :], strict=False))
    else:
        tags = [each for key, each in value.items() if key not in types]
        given = {key: each for key, each in value.items() if key in types}
    needed = {field for field, _, _, is_needed, *_ in fields if is_needed}
    if tags != ([] if tag is None else [tag]) or not needed <= given.keys():
        return None
    return [ShownField(field, each, types[field]) for field, each in given.items()]


def _commands(bodies: list[Any], machine: MachineShapes) -> list[Any]:
    """Return the commands in some bodies. A body of the file system has several."""
    found: list[Any] = []
    for body in bodies:
        value = opened(body, machine.commands)
        is_several = value and isinstance(value, list) and all(isinstance(each, NamedValue) for each in value)
        found += value if is_several else [value]
    return found


# --- entries
def batch_commands(body: bytes, machine: MachineShapes) -> EntryCommands:
    """Return the commands in an encoded `CommandBatch`. Raises ValueError or TypeError for other bytes."""
    match decoded(body):
        case [int(time_ns), list(records)]:
            behind_ns = 0
        case [int(time_ns), list(records), int(behind_ns), *_]:
            pass
        case _:
            raise ValueError("cannot decode the log entry: expected a timestamp and a list of commands")
    commands = [each for record in records for each in _record_commands(record, machine)]
    return EntryCommands(time_ns + behind_ns, commands)


def _record_commands(record: bytes, machine: MachineShapes) -> list[Any]:
    """Return the commands in a record of `zactor.replication.requests.session_records`."""
    match decoded(record):
        case [0]:
            return [NamedValue("OpenSession", {})]
        case [1, _session, _sequence, _acknowledged_below, list(bodies)]:
            return _commands(bodies, machine)
        case [2, session]:
            return [NamedValue("EndSession", {"session": session})]
        case [3, b""]:
            return [NamedValue("AdvanceTime", {})]
        case [3, body]:
            return _commands([body], machine)
        case [4, count, *_]:
            return [NamedValue("SkipIndices", {"count": count})]
        case [5, origin]:
            return [NamedValue("FoundGroup", {"origin": origin})]
        case [6, sure, floor, *_]:
            return [NamedValue("Renumber", {"after": sure, "first": floor})]
    raise ValueError("cannot decode the log entry: a part of it has a format that this zactor does not know")


def raft_commands(kind: int, body: Any, machine: MachineShapes) -> EntryCommands:
    """Return the content of a Raft entry with an `EntryType`. Raises as `batch_commands` does."""
    if isinstance(body, LostValue):
        return EntryCommands(0, [body])
    if kind == 0:
        return batch_commands(body, machine)
    if kind == 1:
        return EntryCommands(0, [NamedValue("NoOp", {})])
    members = _configuration(("voters", "learners", "outgoing"), decoded(body))
    return EntryCommands(0, [NamedValue("Members", members)])


def paxos_commands(value: Any, machine: MachineShapes) -> EntryCommands:
    """Return the content of a slot of Paxos. Raises as `batch_commands` does."""
    if isinstance(value, LostValue):
        return EntryCommands(0, [value])
    if not value:
        return EntryCommands(0, [NamedValue("NoOp", {})])
    if value[:1] != b"Q":
        return batch_commands(value, machine)
    quorums = _configuration(("acceptors", "phase1", "phase2"), decoded(value[1:]))
    return EntryCommands(0, [NamedValue("Quorums", quorums)])


def _configuration(names: tuple[str, ...], values: list[Any]) -> dict[str, Any]:
    """Return the fields of a configuration, with the nodes that it keeps out, if there are any."""
    fields = dict(zip(names, values, strict=False))
    match values[len(names) :]:
        case [[list(nodes), *_], *_] if nodes:
            fields["kept_out"] = nodes
    return fields


# --- messages
class CommandForm(NamedTuple):
    """Says how tools show a message with commands: the fields that `read` returns stand first, and replace `field`."""

    field: str
    read: Callable[[Any, MachineShapes], dict[str, Any]]
    has_answers: bool = False


def _of_submit(bodies: list[Any], machine: MachineShapes) -> dict[str, Any]:
    commands = _commands(bodies, machine)
    return {"commands": commands} | _at(commands, machine.commands)


def _of_query(body: Any, machine: MachineShapes) -> dict[str, Any]:
    query = opened(body, machine.queries)
    return {"query": query} | _at([query], machine.queries)


def _at(commands: list[Any], shape: BodyShape) -> dict[str, str]:
    return {"at": places} if (places := places_of(commands, shape)) else {}


def _of_entries(entries: list[Any], machine: MachineShapes) -> dict[str, Any]:
    commands = [each for _, kind, body in entries for each in raft_commands(kind, body, machine).commands]
    return {"commands": commands, "entry_terms": [term for term, _, _ in entries]}


def _of_values(values: list[Any], machine: MachineShapes) -> dict[str, Any]:
    return {"commands": [each for value in values for each in paxos_commands(value, machine).commands]}


def _of_accepted(accepted: list[Any], machine: MachineShapes) -> dict[str, Any]:
    shown = [
        {"slot": slot, "ballot": ballot, "commands": paxos_commands(value, machine).commands}
        for slot, ballot, value in accepted
    ]
    return {"accepted": [NamedValue("PValue", each) for each in shown]}


COMMAND_FORMS = {
    "replication.Submit": CommandForm("bodies", _of_submit, has_answers=True),
    "replication.Query": CommandForm("body", _of_query, has_answers=True),
    "replication.Watch": CommandForm("body", _of_query, has_answers=True),
    "raft.AppendEntries": CommandForm("entries", _of_entries),
    "paxos.AcceptSlots": CommandForm("values", _of_values),
    "paxos.PromiseSlots": CommandForm("accepted", _of_accepted),
}
"""The forms, by the wire names of their messages."""

_OF_COPIES = {wire.rpartition(".")[2]: form for wire, form in COMMAND_FORMS.items() if not form.has_answers}
"""The forms by class name, for a user's copy of Raft or Paxos, whose wire names begin with its own name."""


def command_form(wire: str, machine: MachineShapes) -> CommandForm | None:
    """Return the form of a message between nodes with this machine, or None if the message carries no commands."""
    return COMMAND_FORMS.get(wire) or (None if machine is NO_MACHINE else _OF_COPIES.get(wire.rpartition(".")[2]))


def opened_answer(answer: Any, machine: MachineShapes) -> Any:
    """Return the decoded answer to a message with `has_answers`: one body, or one for each command."""
    if isinstance(answer, list):
        return [opened(each, machine.answers) for each in answer]
    return opened(answer, machine.answers)


# --- messages for a peer of this process, or of this simulation, which runs a user's machine
_QUERY = "replication.Query"
STEP_WIRES = ("replication.Submit", _QUERY)


def step_in(cell: Cell | None, message: Any) -> MachineStep | None:
    """Return the call that a message asks of the machine in `cell`. None for any other message, or any other cell."""
    if cell is None or cell.machine is None or getattr(message, "wire", "") not in STEP_WIRES:
        return None
    if message.wire == _QUERY:
        return MachineStep(cell.machine.own, [message.body], [], is_query=True)
    return MachineStep(cell.machine.own, message.bodies, [(message.session, message.sequence)], is_query=False)


def opened_step(step: MachineStep) -> list[Any]:
    """Return the commands or the query of a call."""
    shapes = shapes_of(step.machine.__class__)
    return [opened(body, shapes.queries if step.is_query else shapes.commands) for body in step.bodies]


def command_names(cell: Cell | None, message: Any) -> list[str]:
    """Return the names of the commands or the query that a message has for the machine in `cell`."""
    step = step_in(cell, message)
    return [] if step is None else [name for each in opened_step(step) if (name := name_of(each))]


def encoded_command_names(cell: Cell | None, wire: str, body: Any) -> list[str]:
    """Do `command_names` for a message on its way."""
    if cell is None or cell.machine is None or wire not in STEP_WIRES:
        return []
    try:
        return command_names(cell, decoder(cell.wires[wire].message)(body))
    except (*UNDECODABLE, KeyError):  # the receiver refuses the message, with the reason
        return []
