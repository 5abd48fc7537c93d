"""All tools tell the same true story of a run: `trace`, its list, `why`, diagrams, the viewer and the export."""

from __future__ import annotations

import contextlib
import io
import json
from array import array

import pytest
from perfetto.protos.perfetto.trace.perfetto_trace_pb2 import Trace

from tests.debug.drawn_failures import MS, WALL_NS, FailingRun
from zactor.cli.commands.trace import trace, traces_of
from zactor.debug.display.diagram_steps import steps_of, steps_of_request
from zactor.debug.profile.gathering import ProfileReader
from zactor.debug.request.folding import unfolded
from zactor.debug.request.reading import read_request
from zactor.debug.runs.run import RunFolder
from zactor.errors import UserError
from zactor.message import format_id, parse_id
from zactor.view import perfetto
from zactor.view.parts import Parts

pytestmark = pytest.mark.costly

ALWAYS = (0, 2**63 - 1)
NEAR_NS = 5 * MS

BAD = {"failed", "crashed", "lost"}
GOOD = {"answered", "handled"}


def true_fates(run, step):
    """Return the fates that describe what has happened to a message. None allows any, since its asker was gone."""
    deaths = [(since_ns, until_ns) for process, since_ns, until_ns in run.deaths if process == run.places[step.node]]
    if step in run.paused and step.result == "AskTimeout" and any(each[0] == step.began_ns for each in deaths):
        return {"failed", "crashed"}  # both have happened, and only the crash is recorded
    if step.timeout_s is not None:
        if step.result in ("ok", "Refused", "AskTimeout", "ActorFailed"):
            return {{"ok": "answered", "Refused": "refused"}.get(step.result, "failed")}
        return BAD if step.result else None
    if not step.ended_ns:
        return {"crashed", "lost"}
    fate = {"": "handled", "raise": "failed", "refuse": "refused", "die": "crashed"}[step.ending]
    # No recording says which handlers of the last turn had ended.
    is_in_last_turn = any(since_ns <= step.ended_ns <= until_ns for since_ns, until_ns in deaths)
    return {fate, "crashed"} if is_in_last_turn else {fate}


def may_be_unknown(run, request, step):
    """Return whether the recordings lack something. A client's own result is never recorded."""
    is_removed = bool({run.places[step.node], run.places.get(step.sender)} & run.removed)
    return is_removed or (step is request and request in run.paused and step.result == "AskTimeout")


def printed(command, *words, **options):
    """Return the objects that a command prints, and its warnings."""
    with contextlib.redirect_stdout(io.StringIO()) as out, contextlib.redirect_stderr(io.StringIO()) as warnings:
        command(*words, **options)
    return [json.loads(line) for line in out.getvalue().splitlines()], warnings.getvalue()


def page_rows(parts):
    """Return the outcome and the time of sending of each message in the viewer's table, by id."""
    about = json.loads(b"".join(parts.get("run")))
    sent, ids, *_, ending, _ = map(bytes, parts.get("columns"))
    rows = zip(array("Q", ids), array("I", ending), array("d", sent), strict=True)
    return {number: (about["endings"][each]["outcome"], about["origin"] * 10**9 + int(at)) for number, each, at in rows}


def exported(whole):
    """Return the outcome and the time of sending of each message in the export, by id, and the missing parts."""
    found = {}
    gaps = []
    for packet in Trace.FromString(b"".join(perfetto.trace(whole, ALWAYS))).packet:
        facts = {each.name: each.string_value for each in packet.track_event.debug_annotations}
        if packet.track_event.categories == ["sent"]:
            found[parse_id(facts["id"])] = facts["outcome"], packet.timestamp
        elif packet.track_event.categories == ["gap"]:
            gaps.append(packet.track_event.name)
    return found, gaps


def profiled(folder):
    """Return the fate of each message that `why` counts, by id."""
    window = ProfileReader(folder, traces_of(None, folder), is_running=False, budget_s=1000).window
    return {number: message.fate for number, message in window.by_id.items()}


def is_same(shown, fate):
    return shown == fate


def faults_of(seed, folder):
    """Yield a sentence for each thing that a tool gets wrong of a drawn program."""
    run = FailingRun(seed, folder)
    whole = RunFolder(folder)
    parts = Parts(whole, ALWAYS, "zactor")
    traced = {}
    for request in run.requests:
        with contextlib.suppress(UserError):  # no recording has it
            rows, _ = printed(trace, format_id(request.id), run=str(folder), as_json=True)
            traced |= {parse_id(row["id"]): row for row in rows if row["message"]}
        for step in request.tree():
            yield from faults_of_trace(run, request, step, traced.get(step.id))
    whole_ones = {*run.places.values()} - run.removed  # of any other sender, only a stamp says when it has sent
    in_export, gaps = exported(whole)
    for tool, rows in (("the viewer", page_rows(parts)), ("the export", in_export)):
        for number, row in traced.items():
            outcome, sent_ns = rows.get(number, (None, 0))
            if outcome is None and row["fate"] == "lost" and not row["process"]:
                continue  # only the log has a dead letter that has never left its process
            if not is_same(outcome, row["fate"]):
                yield f"{row['id']} is {row['fate']} in its trace, but {outcome} in {tool}"
            elif abs(sent_ns - row["start_ns"]) > NEAR_NS and run.places.get(row["sender"]) in whole_ones:
                yield f"{row['id']} begins {(sent_ns - row['start_ns']) // MS} ms later in {tool} than in its trace"
    for number, fate in profiled(folder).items():
        if number in traced and not is_same(fate, traced[number]["fate"]):
            yield f"{format_id(number)} is {traced[number]['fate']} in its trace, but {fate} for why"
    yield from faults_of_lists(run, parts, traced, gaps)
    yield from faults_of_diagrams(run, whole, traced)
    for span in whole.spans:
        times = (WALL_NS + step.began_ns for step in run.steps if step.node == span.node)
        if span.sort == "down" and any(span.at_ns + NEAR_NS < each < (span.until_ns or 0) - NEAR_NS for each in times):
            yield f"{span.node} is shown as down while it handles a message"


def faults_of_trace(run, request, step, row):
    is_excused = may_be_unknown(run, request, step)
    if row is None:
        if step.began_ns and not run.removed:
            yield f"{format_id(step.id)} was handled, but its trace lacks it"
        return
    fates = true_fates(run, step)
    if row["fate"] == "unknown" and is_excused:
        return
    if fates is not None and row["fate"] not in fates:
        yield f"{row['id']} is {' or '.join(sorted(fates))}, but its trace says {row['fate']}: {row['note']}"
    elif not is_excused and fates is not None and (step.result in ("ok", "Refused", "AskTimeout") or fates <= GOOD):
        true_ns = WALL_NS + (step.result_ns or step.ended_ns)
        # An unrecorded asker is not seen to take its result, and the end of a turn is that of its last handler.
        if abs(row["end_ns"] - true_ns) > NEAR_NS and not (step is request and request in run.paused):
            yield f"{row['id']} ends {(row['end_ns'] - true_ns) // MS} ms later in its trace than in truth"
    if step.began_ns and row["handled_ns"] and row["handled_ns"] > WALL_NS + step.began_ns + NEAR_NS:
        yield f"{row['id']} is handled later in its trace than in truth"


def outcomes_for(request, traced):
    """Return what a list may say of a request whose messages have the fates of their trace."""
    fate = traced[request.id]["fate"]
    effects = [(step, traced[step.id]["fate"]) for step in request.tree()[1:] if step.id in traced]
    if fate not in GOOD:
        return {"failed" if fate in BAD else fate}
    if request.timeout_s is None and any(step.timeout_s is None and each in BAD for step, each in effects):
        return {"failed"}
    if request.timeout_s is None and any(each == "unknown" for _, each in effects):
        return {"unknown"}
    return {"hid a failure" if any(each in BAD for _, each in effects) else "ok"}


def faults_of_lists(run, parts, traced, exported_gaps):
    listed = {parse_id(each["id"]): each for each in json.loads(b"".join(parts.get("requests")))["requests"]}
    requests = [each for each in run.requests if each.id in traced and traced[each.id]["process"]]  # it is recorded
    if list(listed) != [each.id for each in requests]:
        yield "the viewer lists other requests than those that have a trace, or in another order"
        return
    for request in requests:
        row = listed[request.id]
        waterfall = json.loads(b"".join(parts.get(f"request/{row['id']}")))
        if row["outcome"] not in outcomes_for(request, traced) and not (run.removed and row["outcome"] != "ok"):
            yield f"{row['id']} is {outcomes_for(request, traced)} by its trace, but {row['outcome']} in the list"
        if waterfall["isBad"] != (row["outcome"] == "failed") or abs(waterfall["duration"] - row["duration"]) > MS / 10:
            yield f"the waterfall of {row['id']} differs from its row in the list"
        if not {step.node for step in request.tree() if step.began_ns} <= {*row["passed"]} and not run.removed:
            yield f"{row['id']} has passed more nodes than {row['passed']}"
    kinds, warnings = printed(trace, run=str(run.folder), as_json=True)
    for outcome in ("failed", "refused"):
        if sum(kind[outcome] for kind in kinds) != sum(each["outcome"] == outcome for each in listed.values()):
            yield f"trace and the viewer count different numbers of requests that are {outcome}"
    for tool, text in (("trace", warnings), ("the viewer", parts.gaps), ("the export", exported_gaps)):
        if ("is missing" in str(text)) != bool(run.removed):
            yield f"{tool} does not say which recordings are missing: {text}"


def faults_of_diagrams(run, whole, traced):
    traces = traces_of(None, run.folder)
    diagrams = [steps_of(whole, range(len(whole.messages)))] if traced else []
    for request in run.requests:
        if request.id in traced:
            diagrams.append(steps_of_request(whole, unfolded(read_request(traces, request.id, request.id))))
    for steps in diagrams:
        drawn = {parse_id(step.id): (index, step) for index, step in enumerate(steps) if step.id}
        for number, (index, step) in drawn.items():
            if number in traced and step.is_bad != (traced[number]["fate"] in BAD):
                yield f"{step.id} is {traced[number]['fate']} in its trace, but not in a diagram"
            if number in traced and drawn.get(parse_id(traced[number]["cause"] or step.id), (0,))[0] > index:
                yield f"a diagram has {step.id} before its cause"
        for index, step in enumerate(steps):
            marks = [each for each in steps[index:] if each.target == step.target and "ValueError" in each.text]
            is_cause = any(each.sort == "note" and each.at_ns - step.at_ns < NEAR_NS for each in marks)
            has_cause = any(
                each.target == step.target and each.is_bad and each.sort == "note" for each in steps[:index]
            )
            if step.text == "restarting" and is_cause and not has_cause:
                yield f"a diagram has the restart of {step.target} before its cause"


@pytest.mark.extra(but_every=40)
@pytest.mark.parametrize("seed", range(2000))
def test_all_tools_tell_what_has_happened(tmp_path, seed):
    assert list(faults_of(seed, tmp_path)) == []
