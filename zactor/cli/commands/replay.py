"""`replay`: runs one actor again, alone, from its recording."""

from __future__ import annotations

import contextlib
import os
import pdb
import sys
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Annotated, Any

import msgspec
import typer

from zactor.cli import hash_seed
from zactor.cli.commands.logs import show_event
from zactor.cli.commands.runs import recordings_of, run_folder, trace_command
from zactor.cli.common import FAILED, OK, DirOption, JsonOption, RunOption, TopologyOption, say
from zactor.cli.output.replay_changes import ChangeReport, ChangesWanted
from zactor.cli.parsing.selection import note_of
from zactor.cli.replay_crashes import crashes_in, is_fatal, say_crash
from zactor.cli.replaying import (
    ENTITY_REPLAYS,
    FED_SHOWN,
    OtherHashSeed,
    ReplayRequest,
    check_hash_seed,
    comparing,
    damage_lines,
    kind_for,
    not_fed,
    nothing_changed,
    recordings_with,
    report_outcome,
    run_replay,
    say_start,
    show_what_if,
)
from zactor.debug.replays.alone import OnLog
from zactor.debug.replays.log_fields import LogFieldComparison
from zactor.debug.replays.outcome import ReplayOutcome
from zactor.debug.replays.replay import NO_MESSAGE, Replay
from zactor.debug.replays.watch import ChangeWatch, WatchedInput
from zactor.debug.replays.whatif import WhatIf
from zactor.deploys.recorded_code import Project, instances_of
from zactor.errors import UserError
from zactor.kernel.events import LEVELS
from zactor.kernel.tap import digest_of
from zactor.live.home.folders import Home, command_name
from zactor.live.interpreter.arguments import taken_arguments
from zactor.live.output.logs import as_logged
from zactor.logs.reading.runlog import RunLog
from zactor.message import check_key, format_id, parse_id
from zactor.recording.file import HEAD_INCARNATION, NothingRecorded, read
from zactor.recording.firstfailure import mark_seen
from zactor.sim.bounds import tiny
from zactor.sim.guards.escapes import SimulationEscape
from zactor.topology.model import Instance
from zactor.values.texts.text import did_you_mean, harmless, one_line

app = typer.Typer()

OF_ACTOR = "messages, answers, timers, calls, writes and log events"

_RESUME = "ZACTOR_REPLAY_RESUME"
"""Gives the command, after its restart with another hash seed, the `done` and the `code` of its request."""


@app.command()
def replay(
    node: Annotated[str, typer.Argument(metavar="NODE", help="The actor, such as store/0, or the entity: carts:ada.")],
    attributes: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[ATTRIBUTE]...",
            help="With --changes: the attributes to follow, each a name or a path such as accounts['ada'].",
        ),
    ] = None,
    topology: TopologyOption = None,
    run: RunOption = "latest",
    changes: Annotated[
        bool,
        typer.Option(
            "--changes", help="List each input that changed an attribute. Name attributes to see only their changes."
        ),
    ] = False,
    message: Annotated[
        str | None, typer.Option("--message", metavar="MESSAGE", help="With --changes: only the message with this id.")
    ] = None,
    stop_when: Annotated[
        str | None,
        typer.Option(
            "--stop-when",
            metavar="EXPRESSION",
            help="Stop after the first input that makes this Python expression true.",
        ),
    ] = None,
    stop_at: Annotated[
        str | None, typer.Option("--stop-at", metavar="MESSAGE", help="Stop before the message with this id.")
    ] = None,
    from_: Annotated[
        str | None,
        typer.Option(
            "--from",
            metavar="MESSAGE",
            help="The message that --set changes: its id, or a class name for the last message of that class.",
        ),
    ] = None,
    set_: Annotated[
        list[str] | None,
        typer.Option(
            "--set", metavar="FIELD=VALUE", help="A new value for a field of the message that --from names; repeatable."
        ),
    ] = None,
    debugger: Annotated[
        bool, typer.Option("--pdb", help="Start pdb at --stop-at or --stop-when, or at the first message.")
    ] = False,
    log: Annotated[
        str | None,
        typer.Option(
            "--log", metavar="LEVEL", help="Show log events of this level and above: debug, info, warning or error."
        ),
    ] = None,
    recorded_code: Annotated[
        bool,
        typer.Option(
            "--recorded-code", help="Run the code as it was when the recording was made, instead of your current files."
        ),
    ] = False,
    real_folders: Annotated[
        list[Path] | None,
        typer.Option(
            "--real-folder", metavar="FOLDER", help="Let the actor change the files in this folder; repeatable."
        ),
    ] = None,
    as_json: JsonOption = False,
    folder: DirOption = None,
) -> int:
    """Run an actor again, alone, from its recording, and show the first output that differs.

    The replay ends with the exit code 1 before the actor would change a real file, connect, or start a program.

    The level and the name of a log event count as outputs. Its fields are compared if the run's log still has the
    event. Fields that differ are shown, but do not change the exit code, because they may hold the real time.

    The expression of --stop-when is Python, such as `self.commit < old.commit`: `self` is the actor after an input, and
    `old` the actor before it. An expression that raises is false. If it never holds, the exit code is 1.
    """
    if log is not None and log not in LEVELS:
        raise UserError(f"--log takes {', '.join(LEVELS)}, not {log!r}")
    if set_ and from_ is None:
        raise UserError("--set needs a message to change: give its id or its type with --from MESSAGE")
    if (attributes or message is not None) and not changes:
        raise UserError(
            f"the argument `{attributes[0] if attributes else '--message'}` is a filter for the list of changes to "
            "the actor's attributes, but you did not ask for that list; add --changes"
        )
    if from_ is not None and (changes or stop_when is not None):
        raise UserError(
            "--changes and --stop-when cannot be used with --from: --from replays the run with an altered message, "
            "but the other two options work only on the unaltered run"
        )
    if stop_when is not None and message is not None:
        raise UserError(
            "--stop-when cannot be used with --message: --stop-when checks its condition after every input of the "
            "actor, but --message selects only one message"
        )
    stop = 0 if stop_at is None else parse_id(stop_at)
    where = run_folder(topology, folder, run)
    replicas = {each.name for each in _recorded_instances(where) if each.node == node and not each.sharding}
    if len(replicas) == 1:
        [node] = replicas
    report = None
    if changes or stop_when is not None:
        wanted = ChangesWanted(changes, attributes or [], 0 if message is None else parse_id(message), stop_when)
        report = ChangeReport(node, where, wanted, trace_command(topology, folder, run), as_json=as_json)
    done, code = map(int, os.environ.pop(_RESUME, "0 0").split())
    variables, path = dict(os.environ), list(sys.path)  # a replay takes those of the recorded process
    with Project(topology, where, say, has_recorded_code=recorded_code) as project, contextlib.ExitStack() as stack:
        stack.callback(sys.settrace, None)
        request = ReplayRequest(
            project=project,
            where=where,
            node=node,
            changed_message=from_,
            changed_fields=set_ or [],
            on_log=_log_printer(log, as_json),
            stop_at=stop,
            debugger=_new_debugger() if debugger and stop_when is None else None,
            as_json=as_json,
            watch=None if report is None else report.watch,
            real_folders=tuple(each.absolute() for each in real_folders or ()),
            can_restart=hash_seed.flags is not None,
            done=done,
            code=code,
        )
        if report is not None or (debugger and stop):
            stack.callback(setattr, sys, "breakpointhook", sys.breakpointhook)
            sys.breakpointhook = partial(_break_once_begun, request.debugger)
        replayed = FAILED
        try:
            replayed = _replay(request)
        except OtherHashSeed as other:
            replayed = other.code
            if message is None or report is None or not report.watch.reported:
                project.close()
                variables[_RESUME] = f"{other.done} {other.code}"
                hash_seed.restart(str(other.seed), taken_arguments, variables, path)
        finally:
            if replayed != OK and not as_json:
                project.say_other_code()
        code = replayed if report is None else report.finish(replayed, partial(_replay_silently, request))
        if debugger and report is not None and report.watch.found is not None:
            _debug(request, report.watch.found)
        return code


def _new_debugger() -> pdb.Pdb:
    debugger = pdb.Pdb()
    debugger.quitting = False  # pdb sets this only at its start, and a replay asks for it before
    return debugger


def _break_once_begun(debugger: pdb.Pdb | None, *_values: object, **_named: object) -> None:
    """Do a `breakpoint()` of the actor's code, but not before the debugger has stopped where the user wants."""
    if debugger is not None and hasattr(debugger, "botframe"):  # pdb has this attribute from its start on
        debugger.set_trace(sys._getframe(1))


def _replay(request: ReplayRequest) -> int:
    """Replay an actor or an entity, print the report, and return the exit code."""
    with nothing_changed(request), tiny(note_of(request.where).bounds):
        if _is_entity(request.where, request.node):
            return _replay_entity(request)
        return _replay_all(request) if request.changed_message is None else _what_if(request, request.changed_message)


def _replay_entity(request: ReplayRequest) -> int:
    """Replay an entity. If a message would crash this process, stop before that message."""
    run = ENTITY_REPLAYS.get(f"the replay of {one_line(request.node)}")
    crashes = [each for each in crashes_in(request.where, request.node.partition(":")[0]) if "message_id" in each]
    if crashes and request.debugger is None and is_fatal(partial(run, request)):
        for crash in crashes:
            shorter = partial(run, msgspec.structs.replace(request, stop_at=parse_id(crash["message_id"])))
            if not is_fatal(shorter):
                code = shorter()
                say_crash(crash)
                return max(code, FAILED)
        raise UserError(f"the replay crashes; `{command_name()} why {one_line(request.node)}` shows the recorded crash")
    return run(request)


def watch_replay(where: Path, node: str, watch: ChangeWatch) -> int:
    """Replay an actor or an entity for a watch, and print nothing. Return the exit code. Raises `UserError`."""
    with Project(None, where, say) as project, contextlib.ExitStack() as stack:
        stack.callback(setattr, sys, "breakpointhook", sys.breakpointhook)
        sys.breakpointhook = partial(_break_once_begun, None)
        request = ReplayRequest(
            project, where, node, None, [], _log_printer(None, as_json=False), 0, None, as_json=False
        )
        try:
            return _replay_silently(request, watch)
        except SimulationEscape:  # the run has ended there, too
            return FAILED


def _replay_silently(request: ReplayRequest, watch: ChangeWatch) -> int:
    """Replay once more for a watch, without what the first replay has printed already."""
    with open(os.devnull, "w") as nowhere, contextlib.redirect_stdout(nowhere), contextlib.redirect_stderr(nowhere):
        return _replay(
            msgspec.structs.replace(
                request, on_log=_log_printer(None, as_json=False), stop_at=0, watch=watch, can_restart=False
            )
        )


def _debug(request: ReplayRequest, found: WatchedInput) -> None:
    """Replay once more, and enter the debugger where the handler of an input begins."""
    if found.function is None:
        say("--pdb: no handler begins with this input; name an earlier message with --stop-at")
        return
    watch = ChangeWatch(break_before=found.began)
    quiet = _log_printer(None, request.as_json)
    debugger = _new_debugger()
    sys.breakpointhook = partial(_break_once_begun, debugger)
    _replay(
        msgspec.structs.replace(
            request, on_log=quiet, stop_at=NO_MESSAGE, debugger=debugger, watch=watch, can_restart=False
        )
    )


def _replay_all(request: ReplayRequest) -> int:
    """Replay a node's recordings, the oldest first, and print each outcome. Return the exit code.

    The replays end only at `--stop-at`: an old recording, perhaps of other code, must not hide the later ones.
    """
    where = request.where
    node = request.node
    as_json = request.as_json
    fields = LogFieldComparison(where, node, as_logged, is_entity=False)
    on_log = comparing(request.on_log, fields)
    code = request.code if request.done else None
    stopped = False
    fed: list[str] = []
    refusal: UserError | None = None  # why the last recording so far cannot be replayed
    count = 0
    incarnation = 0
    crashes = {each["incarnation"]: each for each in crashes_in(where, node) if each["node"] == node}
    for done, recording in islice(enumerate(recordings_with(where, node)), request.done, None):
        check_hash_seed(request, recording, done, code or OK)
        if request.watch is not None and 0 < incarnation < recording.head[HEAD_INCARNATION] - 1:
            say(
                f"the recordings before {recording.name} are gone, so the first listed change also includes the "
                "changes of that time"
            )
        incarnation = recording.head[HEAD_INCARNATION]
        try:
            kind, policy = kind_for(request, recording, node)
            options = request.stop_at, request.debugger, _state_of(where), request.watch
            trial = Replay(recording, node, kind, policy, on_log, *options)
        except NothingRecorded as problem:  # its process ended before anything reached the node
            for text in (*damage_lines(recording), str(problem)):
                say(text)
            continue
        except UserError as problem:
            if refusal is not None and str(refusal) != str(problem):
                say(str(refusal))
            refusal = problem
            continue
        if refusal is not None:
            say(str(refusal))
            refusal = None
        trial.skips_last_turn = incarnation in crashes and request.debugger is None and is_fatal(trial.run)
        with fields.listening():
            outcome = run_replay(trial.run, request)
        sys.settrace(None)
        mark_seen(where / recording.name)
        if not as_json:
            outcome = _with_logged_event(outcome, where)
        stopped = stopped or bool(outcome.stopped_at)
        result = report_outcome(request, recording, outcome, fields.take_report())
        say_start(where, recording, is_oldest=code is None)
        code = max(code or OK, result)
        if result != OK and not as_json:
            request.project.say_other_code()
        if trial.skips_last_turn:
            say_crash(crashes[incarnation])
            code = max(code, FAILED)
        if stopped:
            break
        if request.stop_at:
            fed += trial.fed(FED_SHOWN)
            count += trial.fed_count()
    if refusal is not None:
        raise refusal
    if request.stop_at and not stopped and not request.debugger and not code:
        raise not_fed(node, format_id(request.stop_at), fed, count)
    if code == OK and not (stopped or as_json) and request.watch is None:
        say(f"compared: {OF_ACTOR}; not compared: its attributes, and what it prints or logs through libraries")
    return FAILED if code is None else code


def _recorded_instances(where: Path) -> list[Instance]:
    instances: list[Instance] = []
    for path in recordings_of(where):
        with contextlib.suppress(UserError, msgspec.MsgspecError, TypeError, KeyError, IndexError):  # said later
            instances += instances_of(read(path, head_only=True))
    return instances


def _is_entity(where: Path, address: str) -> bool:
    """Return whether an address is `NODE:KEY` of a keyed node, by the recordings of the run in the folder `where`.

    Raises `UserError` if the address does not fit a recorded node with shards.
    """
    node, colon, key = address.partition(":")
    instances = _recorded_instances(where)
    found = next((each for each in instances if each.node == node.partition("/")[0]), None)
    if found is None:
        if colon and (known := sorted({each.node for each in instances if each.keyed})):
            hint = did_you_mean(node, known) or f" The keyed nodes are: {', '.join(known)}."
            raise UserError(f"no recording has a node named {node!r}.{hint}")
        return False
    if "/" in node and not found.sharding:  # the name of a child may have a colon
        return False
    if colon and not found.keyed:
        raise UserError(
            f"{found.node} has no keys (it does not have one actor per key), so its address cannot end in `:KEY`; "
            f"write {found.node if found.sharding else found.name}"
        )
    if not found.sharding:
        return False
    if node != found.node or (found.keyed and not colon):
        if found.keyed:
            hint = f"write {found.node}:KEY; `zactor state list {found.node}` shows the keys"
            raise UserError(
                f"{found.node} is keyed (it has one actor per key), so you must choose which key to replay: {hint}"
            )
        raise UserError(
            f"{node} is one copy of a replicated actor, and cannot be replayed separately; to replay the actor, write "
            f"{found.node}"
        )
    if colon:
        check_key(node, key)
    return True


def _what_if(request: ReplayRequest, message: str) -> int:
    """Replay the last recording that has a message, with the message's fields changed. Returns the exit code."""
    node = request.node
    options = (request.on_log, request.stop_at, request.debugger, _state_of(request.where))
    fed: list[str] = []
    count = 0
    for recording in reversed(list(recordings_with(request.where, node))):
        with contextlib.suppress(NothingRecorded):
            kind = kind_for(request, recording, node)
            trial = WhatIf(message, request.change, recording, node, *kind, *options)
            fed = trial.fed(FED_SHOWN) + fed
            count += trial.fed_count()
            if trial.number:
                break
    else:
        raise not_fed(node, message, fed, count)
    check_hash_seed(request, recording)
    outcome = run_replay(trial.run, request)
    return show_what_if(recording, outcome, trial, trial.deeds, request.as_json)


def _state_of(where: Path) -> Path:
    """Return the state folder of the topology that a run belongs to."""
    return Home(where.parent.parent, where.name).state


def _log_printer(level: str | None, as_json: bool) -> OnLog:
    output = sys.stdout

    def show(found: str, node: str, event: str, fields: dict[str, Any]) -> None:
        if level is not None and LEVELS.index(found) >= LEVELS.index(level):
            with contextlib.redirect_stdout(output):
                show_event({"level": found, "node": node, "event": event} | fields, as_json)

    return show


def _with_logged_event(outcome: ReplayOutcome, where: Path) -> ReplayOutcome:
    """Replace the digest of a log event in a difference by the event from the run's log: recordings lack it."""
    difference = outcome.difference
    if difference is None or not difference.recorded.startswith("log, digest "):
        return outcome
    text = difference.recorded
    digest = int(text.split()[-1], 16)
    handled = difference.handling.split()[:2]  # the type and the id of the message
    with contextlib.suppress(UserError, OSError), RunLog(where) as log:  # without a log, the digest stays
        for event in log.read(is_last=True):
            logged = (event.get("level"), event.get("event"))
            if event.get("node") == outcome.node and digest_of(logged) == digest:
                text = f"log {logged}"
                if "error" in event and event.get("message_id") in handled:
                    text = harmless(f"{event['event']}: {event['error']}")
                    break
    return msgspec.structs.replace(outcome, difference=msgspec.structs.replace(difference, recorded=text))
