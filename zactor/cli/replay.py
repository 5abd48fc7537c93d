"""`replay`: one actor is executed again, alone, from what was recorded of it."""

from __future__ import annotations

import contextlib
import pdb
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Any

import msgspec
import typer

from zactor import registry
from zactor.actor import Actor
from zactor.cli.common import (
    DIFFERS,
    FAILED,
    OK,
    DirOption,
    JsonOption,
    RunOption,
    TopologyOption,
    print_json,
    say,
)
from zactor.cli.logs import show_event
from zactor.cli.runs import recordings_of, run_folder
from zactor.cli.values import with_fields
from zactor.debug.firstfailure import is_first, mark_seen
from zactor.debug.recording import NothingRecorded, Recording, read
from zactor.debug.replay import OnLog, Outcome, Replay
from zactor.debug.runlog import Log
from zactor.debug.whatif import WhatIf
from zactor.errors import UserError
from zactor.kernel.tap import digest_of
from zactor.launchers.folders import Home
from zactor.message import format_id, parse_id
from zactor.supervision import Supervision
from zactor.text import harmless
from zactor.topology.model import Instance

app = typer.Typer()

FED_SHOWN = 5
"""Messages that are named to whoever asked for one that there is not."""

LEVELS = ("debug", "info", "warning", "error")


@app.command()
def replay(
    node: Annotated[str, typer.Argument(metavar="NODE", help="The actor, such as store/0.")],
    topology: TopologyOption = None,
    run: RunOption = "latest",
    stop_at: Annotated[
        str | None, typer.Option("--stop-at", metavar="MESSAGE", help="Stop before the handler of this message's id.")
    ] = None,
    from_: Annotated[
        str | None,
        typer.Option("--from", metavar="MESSAGE", help="The message that --set changes: an id, or the last of a type."),
    ] = None,
    set_: Annotated[
        list[str] | None,
        typer.Option("--set", metavar="FIELD=VALUE", help="Go on with this value in that message; can be repeated."),
    ] = None,
    debugger: Annotated[bool, typer.Option("--pdb", help="Enter the debugger there, or at the first message.")] = False,
    log: Annotated[
        str | None, typer.Option("--log", metavar="LEVEL", help="Show what it logs: debug, info, warning or error.")
    ] = None,
    as_json: JsonOption = False,
    folder: DirOption = None,
) -> int:
    """Run an actor again, alone, from its recording, and show the first output that differs, if any does."""
    if log is not None and log not in LEVELS:
        raise UserError(f"--log takes {', '.join(LEVELS)}, not {log!r}")
    if set_ and from_ is None:
        raise UserError("--set changes one message: name it with --from MESSAGE, by its id or its type")
    stop = 0 if stop_at is None else parse_id(stop_at)
    where = run_folder(topology, folder, run)
    state = Home(where.parent.parent, where.name).state
    if from_ is not None:
        options = (_shower(log, as_json), stop, pdb.Pdb() if debugger else None, state)
        return _what_if(where, node, from_, set_ or [], options, as_json)
    code: int | None = None
    stopped = False
    fed: list[str] = []
    for recording in _recordings(where, node):
        kind, policy = _kind_of(recording, node)
        shown = _shower(log, as_json)
        try:
            prompt = pdb.Pdb() if debugger else None
            trial = Replay(recording, node, kind, policy, shown, stop, prompt, state)
        except NothingRecorded as problem:  # its process ended before anything reached the node
            for text in (*_damage(recording), str(problem)):
                say(text)
            continue
        except UserError as problem:
            if not is_first(Path(recording.name)):
                raise
            say(str(problem))  # it stays for long, and must not hide the later ones
            continue
        fed += trial.fed()
        outcome = trial.run()
        sys.settrace(None)
        mark_seen(where / recording.name)
        if not as_json:
            outcome = _with_logged_event(outcome, where)
        stopped = stopped or bool(outcome.stopped_at)
        result = _show(recording, outcome, as_json)
        code = max(code or OK, result)
        if stopped or (result and not is_first(Path(recording.name))):
            break
    if stop and not stopped and not debugger and not code:
        raise _not_fed(node, stop_at, fed)
    return FAILED if code is None else code


def _what_if(where: Path, node: str, message: str, fields: list[str], options: tuple[Any, ...], as_json: bool) -> int:
    """Replay the last recording that has a message, with other values in it. Returns the exit code."""
    fed: list[str] = []
    for recording in reversed(list(_recordings(where, node))):
        with contextlib.suppress(NothingRecorded):
            kind = _kind_of(recording, node)
            trial = WhatIf(message, lambda each: with_fields(each, fields), recording, node, *kind, *options)
            fed = trial.fed() + fed
            if trial.number:
                break
    else:
        raise _not_fed(node, message, fed)
    outcome = trial.run()
    sys.settrace(None)
    if not trial.changed:
        say(f"the replay ends before {format_id(trial.number)}")
        return _show(recording, outcome, as_json)
    if as_json:
        more = {"recording": recording.name, "changed": trial.changed, "deeds": trial.deeds, "ended": trial.ended}
        print_json(msgspec.to_builtins(outcome) | more)
        return OK
    lines = [f"{node}  {recording.name}  goes on from {format_id(trial.number)} with {trial.changed}"]
    for deed in trial.deeds:
        lines.append(f"  {deed.handling and f'{deed.handling}: '}{deed.does}")
        lines += [f"    recorded: {deed.recorded}"] * bool(deed.recorded)
    lines += [f"the rest of the recording does not fit: {trial.ended}"] * bool(trial.ended)
    lines += [f"not all is as in the run: {outcome.unkept}"] * bool(outcome.unkept)
    sys.stdout.writelines(f"{harmless(line)}\n" for line in [*lines, *outcome.stopped_at.splitlines()])
    return OK


def _not_fed(node: str, message: str | None, fed: list[str]) -> UserError:
    last = f"the last of its {len(fed)} are {', '.join(fed[-FED_SHOWN:])}" if fed else "it was fed none"
    return UserError(f"{node} was not fed a message {message}; {last}")


def _recordings(where: Path, node: str) -> Iterator[Recording]:
    """The recordings of the process of a node, one for each time that it was started."""
    paths = sorted(recordings_of(where), key=_incarnation)
    known: set[str] = set()
    foreign: list[UserError] = []
    found = False
    for path in paths:
        try:
            nodes = _nodes_of(path)
        except NothingRecorded:
            continue
        except UserError as problem:
            foreign.append(problem)
            continue
        known |= nodes
        if any(node == name or node.startswith(name + "/") for name in nodes):
            found = True
            yield read(path)
    if not known and foreign:
        raise foreign[0]
    for each in foreign:
        say(str(each))
    if not found:
        raise UserError(
            f"no recording has {node!r}.{registry.did_you_mean(node, known)} They have: {', '.join(sorted(known))}"
        )


def _incarnation(path: Path) -> tuple[str, int]:
    stem, _, number = path.stem.rpartition(".")
    return stem, int(number) if number.isdecimal() else 0


def _instances(recording: Recording) -> list[Instance]:
    return msgspec.convert(recording.head[4]["instances"], list[Instance])


def _nodes_of(path: Path) -> set[str]:
    try:
        return {instance.name for instance in _instances(read(path, head_only=True))}
    except (msgspec.MsgspecError, TypeError, KeyError, IndexError) as problem:
        raise UserError(f"{path}: does not say which nodes it is of: {problem}") from None


def _kind_of(recording: Recording, node: str) -> tuple[type[Actor] | None, Supervision | None]:
    """The class of a node; for a child, only its module is made known."""
    for instance in _instances(recording):
        if node == instance.name or node.startswith(instance.name + "/"):
            kind = registry.find(instance.kind, Path(instance.folder))
            if node == instance.name:
                return kind, None if instance.restart is None else instance.restart.supervision()
    return None, None


def _shower(level: str | None, as_json: bool) -> OnLog:
    def show(found: str, node: str, event: str, fields: dict[str, Any]) -> None:
        if level is not None and LEVELS.index(found) >= LEVELS.index(level):
            show_event({"level": found, "node": node, "event": event} | fields, as_json)

    return show


def _with_logged_event(outcome: Outcome, where: Path) -> Outcome:
    """Replace the digest of a recorded log event, which is all that a recording has, by the event in the run's log."""
    difference = outcome.difference
    if difference is None or not difference.recorded.startswith("log, digest "):
        return outcome
    text, digest = difference.recorded, int(difference.recorded.split()[-1], 16)
    handled = difference.handling.split()[:2]  # the type and the id of the message
    with contextlib.suppress(UserError, OSError), Log(where) as log:  # without a log, the digest stays
        for event in log.read(is_last=True):
            logged = (event.get("level"), event.get("event"))
            if event.get("node") == outcome.node and digest_of(logged) == digest:
                text = f"log {logged}"
                if "error" in event and event.get("message_id") in handled:
                    text = harmless(f"{event['event']}: {event['error']}")
                    break
    return msgspec.structs.replace(outcome, difference=msgspec.structs.replace(difference, recorded=text))


def _damage(recording: Recording) -> list[str]:
    return [f"{recording.name}: {damage}" for damage in recording.damage]


def _show(recording: Recording, outcome: Outcome, as_json: bool) -> int:
    """Say what came of it. Returns the exit code."""
    sure = outcome.difference is not None and not outcome.unkept
    code = DIFFERS if sure else FAILED if outcome.difference is not None or recording.damage else OK
    if as_json:
        print_json(msgspec.to_builtins(outcome) | {"recording": recording.name, "damage": recording.damage})
        return code
    for damage in _damage(recording):
        say(damage)
    known = f"{outcome.inputs} inputs, {outcome.outputs} outputs as recorded"
    not_known = f", {outcome.unknown} that nobody had taken" if outcome.unknown else ""
    sys.stdout.write(f"{outcome.node}  {recording.name}  {known}{not_known}\n")
    if outcome.stopped_at:
        sys.stdout.write(f"{outcome.stopped_at}\n")
    difference = outcome.difference
    if difference is None:
        return code
    if outcome.unkept:
        say(f"{outcome.node} cannot be judged beyond this: {outcome.unkept}")
    sys.stdout.write(f"{difference.output} differs\n")
    for name in ("recorded", "replayed", "handling", "where"):
        value = getattr(difference, name)
        if value:
            sys.stdout.write(f"  {name:9} {value}\n")
    return code
