"""The parts of `zactor replay` that actors and entities share: the request, the recordings, and the report."""

from __future__ import annotations

import contextlib
import gc
import pdb
import sys
import traceback
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Protocol

import msgspec

from zactor.actor import Actor
from zactor.cli.commands.runs import recordings_of
from zactor.cli.common import DIFFERS, FAILED, OK, print_json, say
from zactor.cli.parsing.message_args import with_fields
from zactor.cli.parsing.selection import note_of
from zactor.debug.replays.alone import OnLog
from zactor.debug.replays.log_fields import FieldReport, LogFieldComparison
from zactor.debug.replays.outcome import AN_INPUT, ReplayOutcome, Stopped
from zactor.debug.replays.watch import ChangeWatch
from zactor.debug.replays.whatif import WhatIfEffect
from zactor.debug.runs.coverage import first_turn_ns
from zactor.deploys.recorded_code import Project, instances_of
from zactor.errors import UserError
from zactor.logs.reading.runlog import moment
from zactor.message import format_id
from zactor.recording.file import HEAD_ABOUT, HEAD_INCARNATION, NothingRecorded, Recording, read, version_of
from zactor.recording.firstfailure import is_first
from zactor.seams import Seam
from zactor.sim.guards.effects import EffectGuard, effects_refused
from zactor.sim.guards.escapes import SimulationEscape, as_simulated
from zactor.sim.guards.held_open import held_open
from zactor.supervision import Supervision
from zactor.system.hash_seed import HASH_SEED, VARIABLE
from zactor.values.texts.text import did_you_mean, harmless, one_line
from zactor.version import VERSION

FED_SHOWN = 5
"""The number of recorded messages that the error for an unknown message names."""

VALUE_LENGTH_MAX = 200
"""The most characters shown of a log field that differs. `--json` shows the whole value."""


class ReplayRequest(msgspec.Struct, frozen=True):
    """The arguments of `zactor replay`."""

    project: Project
    where: Path
    """The folder of the run."""
    node: str
    """The name of the actor, or the address of the entity."""
    changed_message: str | None
    """`--from`: the id or the type of the message that gets the values in `changed_fields`."""
    changed_fields: list[str]
    on_log: OnLog
    stop_at: int
    """The id of the message before whose handler the replay stops, or 0."""
    debugger: pdb.Pdb | None
    as_json: bool
    watch: ChangeWatch | None = None
    """Follows the attributes, for `--changes` and `--stop-when`."""
    real_folders: tuple[Path, ...] = ()
    """The folders whose files the actor may change."""
    escapes: list[str] = []
    """Gets the text of each call that the guard has stopped."""
    can_restart: bool = False
    """Whether the command can go on in a process with another hash seed: see `OtherHashSeed`."""
    done: int = 0
    """The number of recordings that earlier processes of this command have replayed."""
    code: int = OK
    """The exit code of those replays."""

    def change(self, message: Any) -> Any:
        """Return a copy of a message with the field values of `--set`."""
        return with_fields(message, self.changed_fields)


class OtherHashSeed(Exception):
    """The next recording needs a process with its hash seed. `done` and `code` are for its `ReplayRequest`."""

    def __init__(self, seed: int, done: int, code: int) -> None:
        super().__init__(seed)
        self.seed = seed
        self.done = done
        self.code = code


def check_hash_seed(request: ReplayRequest, recording: Recording, done: int = 0, code: int = OK) -> None:
    """Raise `OtherHashSeed` if a recording was made with another hash seed, and the command can take that."""
    if request.can_restart and (seed := _other_hash_seed(recording)) is not None:
        raise OtherHashSeed(seed, done, code)


def _other_hash_seed(recording: Recording) -> int | None:
    seed: int | None = (recording.head[HEAD_ABOUT] or {}).get("hash_seed")
    return None if seed == HASH_SEED else seed


ENTITY_REPLAYS: Seam[Callable[[ReplayRequest], int]] = Seam("entity_replays")
"""Replays an entity or a node with copies, prints the report, and returns the exit code."""


class ChangedReplay(Protocol):
    """A replay with other values in one message, after it has run. See `WhatIf`."""

    number: int
    """The id of the message that was to be changed."""
    changed: str
    """The message as the actor got it; empty if the replay did not reach the message."""
    ended: str
    """The reason why the rest of the recording does not fit the actor after the changed message, or ""."""


def comparing(show: OnLog, fields: LogFieldComparison) -> OnLog:
    """Return a function that shows a log event of the replay, and compares its fields."""

    def on_log(level: str, node: str, event: str, values: dict[str, Any]) -> None:
        show(level, node, event, values)
        fields.hear(level, event, values)

    return on_log


def say_start(where: Path, recording: Recording, *, is_oldest: bool) -> None:
    """Warn if inputs from before a recording's start are missing. `is_oldest`: the node has no earlier recording."""
    lacks_older = not recording.from_start or (is_oldest and recording.head[HEAD_INCARNATION] > 1)
    if lacks_older and (first_ns := first_turn_ns(where / recording.name)):
        say(
            f"{recording.name} begins at {moment(first_ns)}: older inputs are not in this recording, and were not "
            "compared"
        )


def show_what_if(
    recording: Recording, outcome: ReplayOutcome, trial: ChangedReplay, deeds: list[WhatIfEffect], as_json: bool
) -> int:
    """Print what an actor did after its message was changed. Returns the exit code."""
    sys.settrace(None)
    if not trial.changed:
        say(f"the replay ends before {format_id(trial.number)}")
        return show_outcome(recording, outcome, as_json)
    if as_json:
        more = {"recording": recording.name, "changed": trial.changed, "deeds": deeds, "ended": trial.ended}
        print_json(msgspec.to_builtins(outcome) | more)
        return OK
    lines = [f"{one_line(outcome.node)}  {recording.name}  goes on from {format_id(trial.number)} with {trial.changed}"]
    for deed in deeds:
        lines.append(f"  {deed.handling and f'{deed.handling}: '}{deed.does}")
        if deed.recorded:
            lines.append(f"    recorded: {deed.recorded}")
    if trial.ended:
        lines.append(f"the rest of the recording does not fit: {trial.ended}")
    if outcome.unkept:
        lines.append(f"the replay may differ from the run: {outcome.unkept}")
    sys.stdout.writelines(f"{harmless(line)}\n" for line in [*lines, *outcome.stopped_at.splitlines()])
    return OK


def not_fed(node: str, message: str, fed: list[str], count: int) -> UserError:
    """Return the error for a message that is in no recording. `fed` lists the latest of `count` recorded messages."""
    last = f"It got {count} in all, ending with {', '.join(fed[-FED_SHOWN:])}" if fed else "It got no messages at all"
    return UserError(f"according to the recordings, {node} did not get a message {message}. {last}")


def recordings_with(where: Path, node: str, *, is_group: bool = False) -> Iterator[Recording]:
    """Yield a recording for each start of a node's process; with `is_group`, of all processes of the node."""
    known: set[str] = set()
    foreign: list[UserError] = []
    found = []
    for path in sorted(recordings_of(where)):
        try:
            head = read(path, head_only=True)
            nodes = _nodes_of(path, head)
        except NothingRecorded:
            continue
        except UserError as problem:
            foreign.append(problem)
            continue
        known |= nodes
        has_it_or_parent = any(node == name or node.startswith(name + "/") for name in nodes)
        has_replica = is_group and any(name.startswith(node + "/") for name in nodes)
        if has_it_or_parent or has_replica:
            found.append((path.stem.rpartition(".")[0], head.head[HEAD_INCARNATION], not is_first(path), path))
    for *_, path in sorted(found):
        yield read(path)
    if not known and foreign:
        raise foreign[0]
    for each in foreign:
        say(str(each))
    if not found:
        raise UserError(
            f"no recording has a node named {node!r}.{did_you_mean(node, known)} The recorded nodes are: "
            f"{', '.join(sorted(known))}"
        )


def _nodes_of(path: Path, head: Recording) -> set[str]:
    try:
        return {instance.name for instance in instances_of(head)}
    except (msgspec.MsgspecError, TypeError, KeyError, IndexError) as problem:
        raise UserError(f"{path}: cannot read the list of its nodes: {problem}") from None


@contextlib.contextmanager
def nothing_changed(request: ReplayRequest) -> Iterator[None]:
    """Within a `with`, end a replay before its actor changes something outside, and raise `SimulationEscape`."""

    def stop(text: str) -> Stopped:
        request.escapes.append(text)
        return Stopped()

    with effects_refused(_guard_of(request, stop)):
        try:
            yield
        except (Exception, Stopped) as error:
            traceback.clear_frames(error.__traceback__)
            if not request.escapes:
                raise
            raise SimulationEscape(request.escapes[0]) from None
        finally:
            with effects_refused(_guard_of(request, lambda _text: GeneratorExit())):
                gc.collect()  # runs the `finally` of each handler that still waits


def _guard_of(request: ReplayRequest, error_for: Callable[[str], BaseException]) -> EffectGuard:
    folders = (*request.real_folders, *map(Path, note_of(request.where).real_folders))
    return EffectGuard(folders, "with --real-folder", is_replay=True, error_for=error_for)


def run_replay(run: Callable[[], ReplayOutcome], request: ReplayRequest) -> ReplayOutcome:
    """Run a replay, within `nothing_changed`. With `--json`, the actor prints to standard error."""
    note = note_of(request.where)
    packages = as_simulated(note.libraries) if note.has_package_readings else contextlib.nullcontext()
    with packages, contextlib.redirect_stdout(sys.stderr if request.as_json else sys.stdout):
        outcome = run()
    if request.escapes:
        raise SimulationEscape(request.escapes[0])
    return outcome


def kind_for(request: ReplayRequest, recording: Recording, node: str) -> tuple[type[Actor] | None, Supervision | None]:
    """Do `Project.kind_of`. Raises `SimulationEscape` if the import has opened something that a replay could change."""
    found = request.project.kind_of(recording, node)
    if held := held_open(_guard_of(request, SimulationEscape), request.project.kinds):
        raise SimulationEscape(held)
    return found


def damage_lines(recording: Recording) -> list[str]:
    """Return a line for each damaged place of a recording."""
    return [f"{recording.name}: {damage}" for damage in recording.damage]


def _show_fields(report: FieldReport) -> None:
    """Show the fields of log events that differ from the run's log, and say how many events that log lacks."""
    if report.differing:
        sys.stdout.write(f"a field differs from the run's log in {report.differing} of {report.compared} log events\n")
    for each in report.differences:
        old, new = (text[:VALUE_LENGTH_MAX] or "nothing" for text in (each.logged, each.replayed))
        place = f"{each.event} at {each.message_id}" if each.message_id else each.event
        sys.stdout.write(harmless(f"  {place}: {each.field} was {old}, and is {new} in the replay") + "\n")
    if report.not_in_log:
        total = report.not_in_log + report.compared
        say(f"not compared: the fields of {report.not_in_log} of {total} log events, which the run's log does not have")


def report_outcome(request: ReplayRequest, recording: Recording, outcome: ReplayOutcome, fields: FieldReport) -> int:
    """Print the outcome of a replay, and return the exit code. Beside changes, only trouble is printed."""
    if request.watch is None:
        return show_outcome(recording, outcome, request.as_json, fields)
    if request.watch.found is not None:
        outcome = msgspec.structs.replace(outcome, stopped_at="")
    is_whole = outcome.difference is None and not (recording.damage or recording.ended_early or outcome.unkept)
    return OK if is_whole and not outcome.stopped_at else show_outcome(recording, outcome, request.as_json)


def show_outcome(recording: Recording, outcome: ReplayOutcome, as_json: bool, fields: FieldReport | None = None) -> int:
    """Print the outcome of a replay. Returns the exit code."""
    if outcome.difference is not None and not outcome.unkept:
        code = DIFFERS
    elif outcome.difference is not None or recording.damage or outcome.has_new_failure:
        code = FAILED
    else:
        code = OK
    if as_json:
        about = {"recording": recording.name, "damage": recording.damage, "log_fields": fields}
        if recording.ended_early:
            about["ended_early"] = recording.ended_early
        if outcome.difference is not None and (note := _release_note(recording)):
            about["other_release"] = note
        print_json(msgspec.to_builtins(outcome) | about)
        return code
    for damage in damage_lines(recording):
        say(damage)
    known = f"{outcome.inputs} inputs, {outcome.outputs} outputs as recorded"
    not_known = f", {outcome.unknown} that could not be compared" if outcome.unknown else ""
    sys.stdout.write(f"{one_line(outcome.node)}  {recording.name}  {known}{not_known}\n")
    if recording.ended_early:
        because = harmless(recording.ended_early)
        sys.stdout.write(f"  the recording has ended early, so nothing is known of later inputs: {because}\n")
    if outcome.unkept and outcome.difference is None:
        sys.stdout.write(f"  no output differs, but the recording is incomplete: {harmless(outcome.unkept)}\n")
    sys.stdout.writelines(f"  failed at {harmless(each)}\n" for each in outcome.failures)
    if (more := outcome.failure_count - len(outcome.failures)) > 0:
        sys.stdout.write(f"  and {more} more times; see them with: --log error\n")
    if fields is not None:
        _show_fields(fields)
    if outcome.stopped_at:
        sys.stdout.write(f"{outcome.stopped_at}\n")
    difference = outcome.difference
    if difference is None:
        return code
    if outcome.unkept:
        say(f"the replay cannot check the actor {outcome.node} any further: {outcome.unkept}")
    is_missing = outcome.unkept and difference.output == AN_INPUT
    sys.stdout.write("the replay stopped early\n" if is_missing else f"{harmless(difference.output)} differs\n")
    for name in ("handling", "where") if is_missing else ("recorded", "replayed", "handling", "where"):
        value = getattr(difference, name)
        if value:
            sys.stdout.write(f"  {name:9} {harmless(value)}\n")
    if note := _release_note(recording):
        sys.stdout.write(f"{harmless(note)}\n")
    if (seed := _other_hash_seed(recording)) is not None:
        say(f"the order of a set may differ from the run, which had {VARIABLE}={seed}; set that variable")
    return code


def _release_note(recording: Recording) -> str:
    """Return the note on a replay that differs, if another release has made its recording; else ""."""
    version = version_of(recording.head)
    if version == VERSION:
        return ""
    maker = f"zactor {version or '0.1.0 or earlier'}"
    cause = f"This is zactor {VERSION}, in which a built-in protocol or its client may behave differently."
    return f"{maker} made this recording, so use that release to replay it. {cause}"
