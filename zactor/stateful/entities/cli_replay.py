"""`zactor replay` for an entity, or for a node with copies.

Several processes may have served an entity, one after another. Each such period is a *stay*, and the replay follows the
stays from recording to recording.
"""

from __future__ import annotations

import functools
import itertools
from pathlib import Path
from typing import Any

from zactor.cli.common import FAILED, OK, say
from zactor.cli.replaying import (
    ENTITY_REPLAYS,
    ReplayRequest,
    check_hash_seed,
    comparing,
    damage_lines,
    kind_for,
    not_fed,
    recordings_with,
    report_outcome,
    run_replay,
    say_start,
    show_what_if,
)
from zactor.debug.replays.log_fields import LogFieldComparison
from zactor.errors import UserError
from zactor.live.output.logs import as_logged
from zactor.message import format_id
from zactor.recording.entities import EntityStay, stays_of
from zactor.recording.file import Recording, read
from zactor.recording.firstfailure import mark_seen
from zactor.stateful.entities.entity import Entity
from zactor.stateful.entities.replay import EntityReplay
from zactor.stateful.entities.whatif import EntityWhatIf, find_input, wire_of
from zactor.stateful.workflows.run_reports import described
from zactor.stateful.workflows.stored_runs import run_of
from zactor.stateful.workflows.workflow import Workflow
from zactor.values.input.words import plain

OF_ENTITY = "messages, answers, timers, steps, state and log events"


@ENTITY_REPLAYS.provider
def replay_entity(request: ReplayRequest) -> int:
    """Replay an entity, print the report, and return the exit code."""
    if request.changed_message is None:
        return _each_stay(request)
    return _what_if(request, request.changed_message)


def _each_stay(request: ReplayRequest) -> int:
    """Replay an entity's stays in order, until an output differs. Returns the exit code."""
    where = request.where
    address = request.node
    as_json = request.as_json
    stays, code = _stays(where, address)
    fields = LogFieldComparison(where, address, as_logged, is_entity=True)
    trials: dict[type, EntityReplay] = {}  # with `--recorded-code`, each release has its own class
    code = max(code, request.code)
    groups = enumerate(itertools.groupby(stays, lambda stay: stay.recording))
    for done, (name, group) in itertools.islice(groups, request.done, None):
        own = list(group)
        head = read(where / name, head_only=True)
        check_hash_seed(request, head, done, code)
        kind = kind_for(request, head, own[0].instance)[0]
        assert kind is not None, "its recording names the node"
        if kind not in trials:
            on_log = comparing(request.on_log, fields)
            trials[kind] = EntityReplay(address, on_log, request.stop_at, request.debugger, request.watch)
        trial = trials[kind]
        trial.state_of = _state_of_run
        with fields.listening():
            outcome = run_replay(functools.partial(trial.run, kind, own), request)
        mark_seen(where / name)
        code = max(code, report_outcome(request, _only_head(head), outcome, fields.take_report()))
        say_start(where, head, is_oldest=own[0] is stays[0] and not stays[0].is_new)
        if outcome.stopped_at or (outcome.difference is not None and not outcome.unkept):
            return code
    if request.stop_at and not any(each.has_stopped for each in trials.values()) and not code:
        raise _not_in(stays, address, format_id(request.stop_at))
    if code == OK and not as_json and request.watch is None:
        say(f"compared: {OF_ENTITY}; not compared: what it prints or logs through libraries")
    return code


def _stays(where: Path, address: str) -> tuple[list[EntityStay], int]:
    """Return the recorded stays of an entity in the order of time, and `FAILED` if a recording is damaged."""
    node = address.partition(":")[0]
    code = OK
    stays: list[EntityStay] = []
    for recording in recordings_with(where, node, is_group=True):
        stays += stays_of(recording, address)
        if recording.damage:
            code = FAILED
        for text in damage_lines(recording):
            say(text)
    if not stays:
        hint = "the entity got no message, or its recording was overwritten; `record: full` keeps everything"
        raise UserError(f"{where.name} has no recording of {address}: {hint}")
    return sorted(stays, key=lambda stay: stay.stamp), code


def _only_head(recording: Recording) -> Recording:
    """Return a recording for a report, without its damage, which `_stays` has reported."""
    return Recording(recording.name, [(0, recording.head)], True)


def _not_in(stays: list[EntityStay], address: str, message: str) -> UserError:
    fed = [f"{wire_of(each)} {format_id(each.id)}" for stay in stays for each in stay.inputs if each.wire]
    return not_fed(address, message, fed, len(fed))


def _state_of_run(entity: Entity) -> dict[str, Any] | None:
    """Return a run as `state get` shows it, or None for another entity."""
    if not isinstance(entity.actor, Workflow):
        return None
    run = run_of(entity.key, entity.entries) if entity.is_stored else None
    return {} if run is None else plain(described(run))


def _what_if(request: ReplayRequest, message: str) -> int:
    """Replay an entity from a changed message to the end of that recording. Returns the exit code."""
    stays, _ = _stays(request.where, request.node)
    found = find_input(stays, message)
    if found is None:
        raise _not_in(stays, request.node, message)
    first, wanted = found
    start = next(index for index, stay in enumerate(stays) if stay is first)
    while start and stays[start].goes_on:
        start -= 1
    own = list(itertools.takewhile(lambda stay: stay.recording == first.recording, stays[start:]))
    head = read(request.where / first.recording, head_only=True)
    check_hash_seed(request, head)
    kind = kind_for(request, head, first.instance)[0]
    assert kind is not None, "its recording names the node"
    trial = EntityWhatIf(wanted, request.change, request.node, request.on_log, request.stop_at, request.debugger)
    trial.state_of = _state_of_run
    outcome = run_replay(functools.partial(trial.run, kind, own), request)
    if stays[start + len(own) :] and not trial.ended:
        trial.ended = f"{stays[start + len(own)].recording} goes on with the state of the run"
    return show_what_if(_only_head(head), outcome, trial, trial.effects, request.as_json)
