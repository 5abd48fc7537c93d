"""The readers of a whole run, and what is written from them: diagrams, diffs, traces and crash reports."""

from __future__ import annotations

import random
import subprocess
import sys
from array import array
from collections import Counter
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import crc32c
import pytest
from perfetto.protos.perfetto.trace.perfetto_trace_pb2 import Trace

from tests.view.runs import NASTY, Go, record
from zactor.debug import crashes
from zactor.debug.display.diagram_steps import steps_of
from zactor.debug.request.reading import read_request
from zactor.debug.request.sentences import note_of
from zactor.debug.runs.diff import first_difference
from zactor.debug.runs.run import RunFolder
from zactor.debug.runs.sim_info import TrialNote
from zactor.debug.runs.spans import LogMark, Spans
from zactor.debug.runs.trace import Traces
from zactor.message import format_id
from zactor.recording import scan
from zactor.recording.extract import ActorExtract
from zactor.recording.file import read, segments_of
from zactor.recording.scan import MESSAGE, TURN, RecordingScan
from zactor.recording.tape import HEADER, not_compiled
from zactor.view import diagram, parts, perfetto
from zactor.view.document import document

ALWAYS = (0, 2**63 - 1)


def rows_of(found: RecordingScan) -> list[Any]:
    """Return the tables of a scan, with bodies and names in the places of their numbers."""
    names = found.names
    return [
        [
            (*row[:11], *map(found.body, row[11:13]), *(names[each] for each in row[13:17]), *row[17:])
            for row in MESSAGE.iter_unpack(found.rows)
        ],
        [(*row[:4], names[row[4]], row[5]) for row in TURN.iter_unpack(found.turns)],
        (found.silences, found.damaged),
    ]


@pytest.mark.extra
@pytest.mark.skipif(bool(not_compiled), reason=not_compiled)
@pytest.mark.parametrize("budget_bytes", [0, 1 << 16])
def test_c_and_python_find_the_same(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, budget_bytes: int) -> None:
    record(tmp_path, *[Go(count=300)] * 40, Go(count=30, text=NASTY), budget_bytes=budget_bytes)
    assert scan.compiled(), "compile it: python -m zactor.recording.compile"
    found = {path: rows_of(RecordingScan(path)) for path in tmp_path.glob("*.rec")}

    monkeypatch.setattr(scan, "compiled", lambda: None)

    assert found == {path: rows_of(RecordingScan(path)) for path in found}
    assert any("overwritten" in gap for gap in RunFolder(tmp_path).gaps) == bool(budget_bytes)


@pytest.mark.costly
@pytest.mark.parametrize("budget_bytes", [0, 1 << 16])
@pytest.mark.parametrize(("node", "file"), [("near", "p.1.rec"), ("far", "q.1.rec")])
def test_each_message_is_handled_in_the_turn_that_a_replay_gives_it(
    tmp_path: Path, node: str, file: str, budget_bytes: int
) -> None:
    messages = RunFolder(
        record(tmp_path, *[Go(count=200)] * 60, Go(count=30, text="x"), budget_bytes=budget_bytes)
    ).messages
    fed = {
        mail.id: turn.when[3] for turn in ActorExtract(read(tmp_path / file), node).all_turns() for mail in turn.mail
    }

    offsets = [messages.handled[row] - at_ns for number, at_ns in fed.items() for row in messages.find(number)]

    assert (len(offsets), len(set(offsets))) == (len(fed), 1)
    assert budget_bytes or len(messages) == 60 * 406 + 66


def test_causes_answers_and_failures_are_those_of_trace(tmp_path: Path) -> None:
    run = RunFolder(record(tmp_path, Go(count=20, text="x")))
    messages, causes = run.messages, run.messages.causes()
    root = messages.id.item(0)
    traced = {each.id: each for each in read_request(Traces(list(tmp_path.glob("*.rec"))), root, root).messages}

    assert sorted(traced) == sorted(messages.id.tolist())
    for row in range(1, len(messages)):
        assert messages.id[causes[row]] == traced[messages.id.item(row)].cause
        assert messages.handled[causes[row]] <= messages.sent[row] <= messages.came[row] <= messages.handled[row]
    assert Counter(map(messages.answer, range(len(messages)))) == {None: 41, "20": 1, "7": 2, "Refused: not below 0": 2}
    assert [messages.ending_of(row) for row in range(len(messages))] == [
        (traced[each].fate, note_of(traced[each])) for each in messages.id.tolist()
    ]
    assert {"FAILED: far: ValueError: x", "FAILED: near: ValueError: x"} < {text for _, text in messages.endings}


@pytest.mark.extra
@pytest.mark.parametrize("in_python", [False, True])
def test_any_bytes_in_a_record_give_a_page(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, in_python: bool, thorough: bool
) -> None:
    """The checksums are made to fit, so that the parsers see the damage."""
    path, chance = record(tmp_path, Go(count=10, text="x"), as_requests=True) / "p.1.rec", random.Random(1)
    whole, [(_, at, end)], _ = segments_of(path)
    places = []
    while at < end:
        places.append((at + 8, at := at + 8 + HEADER.unpack_from(whole, at)[1]))
    if in_python:
        monkeypatch.setattr(scan, "compiled", lambda: None)
    for _ in range(2000 if thorough else 100):
        content = bytearray(whole)
        for start, end in chance.sample(places, 4):
            content[chance.randrange(start, end)] = chance.randrange(256)
            content[start - 8 : start - 4] = array("I", [crc32c.crc32c(content[start:end], 0)]).tobytes()
        path.write_bytes(content[: chance.choice([len(content), chance.randrange(len(content))])])
        page = parts.Parts(RunFolder(tmp_path), ALWAYS, "zactor")
        assert all(b"".join(page.get(name)) for name in page.names())


def test_what_a_page_lacks_is_said(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = record(tmp_path, Go(count=10)) / "q.1.rec"
    path.write_bytes(path.read_bytes()[:-1])
    monkeypatch.setattr(parts, "MESSAGES_MAX", 6)

    damaged, cut = parts.Parts(RunFolder(tmp_path), ALWAYS, "zactor").gaps

    assert damaged.startswith("q.1.rec is damaged")
    assert cut == "20 earlier messages are left out; see them with --until"
    for each in list(tmp_path.iterdir()):
        each.unlink()
    assert list(document(parts.Parts(RunFolder(tmp_path), ALWAYS, "zactor")))


def test_roles_and_faults_last_until_the_log_ends_them() -> None:
    events: list[tuple[str, str, dict[str, Any]]] = [
        ("a", "became_leader", {"term": 2}),
        ("b", "port_state", {"state": "MASTER"}),
        ("a", "worker_drained", {"worker": "b"}),
        ("q", "fault_begun", {"fault": "cut off from p"}),
        ("p", "process_restarting", {}),
        ("q", "fault_ended", {"fault": "cut off from p"}),
    ]
    lines = [LogMark(at_ns, "info", node, event, "", fields) for at_ns, (node, event, fields) in enumerate(events, 1)]

    spans = Spans({"p": ["a"], "q": ["b"]}, {"p": [0, 9]}).read(lines, TrialNote())

    assert [(each.node, each.sort, each.text, each.until_ns, each.others) for each in spans] == [
        ("a", "lead", "leader, term 2", 5, []),
        ("b", "lead", "master", None, []),
        ("b", "role", "draining", None, []),
        ("b", "cut", "cut off from p", 6, ["a"]),
        ("a", "down", "restarting", 9, []),
    ]


def test_text_stays_text_in_diagrams(tmp_path: Path) -> None:
    run = RunFolder(record(tmp_path, Go(count=2, text=NASTY), Go(count=2, text=NASTY[-30:] + "\uffff")))
    steps = steps_of(run, range(len(run.messages)))

    drawn = ElementTree.fromstring("\n".join(diagram.as_svg(steps)))
    mermaid = "\n".join(diagram.as_mermaid(steps)).splitlines()[5:]

    assert [each.text for each in drawn.iter() if each.get("class") == "label"] == [step.text for step in steps]
    assert [set(line.partition(": ")[2]) & set('<>"%{&\u202e') for line in mermaid] == [set()] * len(steps)
    assert len("\n".join(diagram.as_text(steps)).splitlines()) == 1 + len(steps)


def test_the_schema_of_perfetto_reads_all_of_a_trace(tmp_path: Path) -> None:
    run = RunFolder(record(tmp_path, Go(count=5, text=NASTY)))
    written = b"".join(perfetto.trace(run, ALWAYS))

    trace = Trace.FromString(written)
    trace.DiscardUnknownFields()

    assert trace.ByteSize() == len(written)
    tracks = {each.track_descriptor.uuid: each.track_descriptor.name for each in trace.packet}
    events = [(each.timestamp, each.track_event) for each in trace.packet]
    handled = [pair for pair in events if pair[1].categories in (["handled"], ["timer"])]
    messages = run.messages
    assert [(each.debug_annotations[0].string_value, at_ns, tracks[each.track_uuid]) for at_ns, each in handled] == [
        (format_id(messages.id.item(row)), messages.handled[row], messages.names[messages.target[row]])
        for row in range(16)
    ]
    begun = {flow: at_ns for at_ns, each in events for flow in each.flow_ids}
    assert all(begun[flow] <= at_ns for at_ns, each in events for flow in each.terminating_flow_ids)


def test_a_diff_names_the_first_difference_and_not_what_follows_from_it(tmp_path: Path) -> None:
    counts = {"a": (3, 4), "b": (3, 4), "c": (3, 5), "d": (3,)}
    one, same, other, short = (
        RunFolder(record(tmp_path / name, *(Go(count=n) for n in each))) for name, each in counts.items()
    )

    changed, missing = first_difference(one, other), first_difference(short, one)

    assert first_difference(one, same) is None
    assert changed is not None
    assert (changed.node, changed.changes()) == ("source", ["count is 4 in the first run, and 5 in the second"])
    assert missing is not None
    assert (missing.node, missing.same, missing.first) == ("source", 2, None)


def test_the_first_and_the_last_crashes_have_reports(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    record(tmp_path, *(Go(count=20, text=text) for text in ("one", "two", "\x1b[2J")))
    monkeypatch.setattr(crashes, "KEPT", 1)

    crashes.Reports(tmp_path, "zactor").write_all()

    first, last = (path.read_text() for path in sorted(tmp_path.glob("crashes/far-*")))
    sections = {lines[0]: lines[1:] for part in first.split("\n\n") if (lines := part.splitlines())}
    number, _, message = sections["Message"][0].strip().partition("  ")
    assert message == 'source -> far  Item(index=1, text="one")'
    assert sections["Its causes, the nearest first"][0].endswith('-> source  Go(count=20, text="one")')
    assert len(sections["Last inputs"]) == 2
    assert sections["Replay"] == [f"  zactor replay far -r {tmp_path} --stop-at {number}"]
    assert "ValueError: \\x1b[2J" in last


@pytest.mark.platform
def test_the_page_of_recordings_has_at_most_4000_lines_and_that_of_workflow_runs_1200() -> None:
    def lines_in(folder: Path) -> int:
        files = [path for path in folder.rglob("*.*") if path.parent.name != "__pycache__"]
        assert files
        return sum(len(path.read_text().splitlines()) for path in files)

    view = Path(parts.__file__).parent
    assert lines_in(view) <= 4000
    assert lines_in(view.parent / "stateful" / "workflows" / "viewer") <= 1200


@pytest.mark.costly
@pytest.mark.extra(but_every=2)
@pytest.mark.parametrize("words", ["view", "diagram", "diff a b", "export perfetto"])
def test_without_numpy_a_verb_says_what_to_install(words: str) -> None:
    program = "import runpy, sys; sys.modules['numpy'] = None; runpy.run_module('zactor.cli.main', run_name='__main__')"

    done = subprocess.run([sys.executable, "-c", program, *words.split()], capture_output=True, text=True)

    assert (done.returncode, "pip install 'numpy>=" in done.stderr) == (2, True)
