"""A trace reads only the segments of its request, and is not misled by a process that writes meanwhile."""

from __future__ import annotations

import os
from collections import Counter

import msgspec
import pytest

from tests.debug import planted
from tests.debug.planted import Plan, PlantedRun, Worker
from zactor import method
from zactor.debug.request import tree, turns
from zactor.debug.request.listing import requests_in
from zactor.debug.runs import run_search
from zactor.debug.runs.trace import Traces
from zactor.logs.reading.runlog import log_since
from zactor.recording import scan, search
from zactor.recording.file import Mapped

pytestmark = pytest.mark.costly

SEGMENT_BYTES = 1 << 13

NESTED = Plan("a", calls=(Plan("b", "sleep"), Plan("b")))


class Player(Worker):
    @method
    def bounce(self, left: int) -> None:
        if left:
            self.tell(self._to("b" if left % 2 else "a"), Player.bounce(left=left - 1))

    @method
    async def spread(self, count: int) -> int:
        for _ in range(count):
            self.tell(self._to("b"), Player.bounce(left=0))
            self.tell(self._to("a"), Player.bounce(left=0))
        return await self.ask(self._to("b"), Worker.token(text="")) and count


@pytest.fixture
def make_run(tmp_path, monkeypatch):
    def make(*, budget_bytes=0, segment_bytes=SEGMENT_BYTES, ahead_s=0):
        monkeypatch.setattr(planted, "Mapped", lambda path, *_: Mapped(path, budget_bytes, segment_bytes))
        folder = tmp_path / str(len(list(tmp_path.iterdir())))
        folder.mkdir()
        run = PlantedRun(folder, {"a": "p", "b": "q"}, Player)
        world = run.virtual.processes["q"]
        wall_ns = world.wall_ns
        world.wall_ns = lambda: wall_ns() + ahead_s * 10**9
        return run

    return make


def told(run, message, seconds=2.0):
    client = run.client
    client.tell(client.to("a"), message)
    number = client._cell.kernel.sequence
    run.virtual.run(seconds=seconds)
    return number


def test_a_recent_request_reads_no_more_of_a_long_run_than_of_a_short_one(make_run):
    run = make_run()
    sizes = []
    for count in (50, 200):
        for _ in range(count):
            number = run.work(NESTED)
        traces = run.traces()
        assert traces.last_of("Work") is not None
        assert [each.fate for each in run.read(number, traces).messages] == ["answered"] * 3
        sizes.append(traces.recordings.cache.read_bytes)

    assert sum(len(file.segments) for file in traces.recordings.of()) > 30
    assert sizes[1] <= sizes[0] + 2 * SEGMENT_BYTES


@pytest.mark.parametrize(("ahead_s", "is_compiled"), [(0, False), (0, True), (-3600, True), (3600, True)])
def test_the_borders_of_segments_change_no_request(make_run, monkeypatch, ahead_s, is_compiled):
    if not is_compiled:
        monkeypatch.setattr(search, "compiled", lambda: None)
        monkeypatch.setattr(search, "CACHE_BYTES", 0)
    run = make_run(ahead_s=ahead_s)
    numbers = [run.work(NESTED) for _ in range(20)]
    traces = run.traces()

    requests = [run.read(number, traces) for number in numbers]

    assert [[(each.fate, bool(each.process)) for each in request.messages] for request in requests] == [
        [("answered", True)] * 3
    ] * 20
    assert {request.reasons[0].part.sort for request in requests} == {"sleep"}


@pytest.mark.parametrize("harm", ["overwrite", "cut", "remove", "remove when closed"])
def test_a_recording_that_changes_after_it_was_opened_gives_no_wrong_fate(make_run, harm):
    run = make_run(budget_bytes=4 * SEGMENT_BYTES)
    number = run.work(Plan("a", "burn b"))
    for _ in range(20):
        run.work(Plan("b"))
    if harm == "remove when closed":
        run.recorders["q"].close()
    traces = run.traces()
    assert len(traces.recordings.of("q")[0].segments) > 1
    if harm == "overwrite":
        for _ in range(200):
            run.work(Plan("b"))
    elif harm == "cut":
        run.recorders["q"].close()
        os.truncate(run.folder / "q.1.rec", 100)
    else:
        (run.folder / "q.1.rec").unlink()

    assert [each.fate for each in run.read(number, traces).messages] == ["answered", "unknown"]


@pytest.mark.parametrize("is_mapped", [True, False])
def test_running_processes_are_read_up_to_one_moment(make_run, monkeypatch, is_mapped):
    if is_mapped:
        monkeypatch.setattr(search, "RING_BYTES", 0)
    run = make_run(segment_bytes=1 << 20)
    monkeypatch.setattr(run_search.time, "monotonic_ns", lambda: run.virtual.processes["p"].now_ns())
    monkeypatch.setattr(run_search.time, "time_ns", lambda: run.virtual.processes["p"].wall_ns())
    number = run.work(NESTED, planted.DELAY_S / 2)
    traces = Traces(list(run.folder.glob("*.rec")), is_running=True)
    traces.recordings.of("p")[0].end()
    run.virtual.run(seconds=2)

    assert [each.fate for each in run.read(number, traces).messages] == ["running", "running"]
    assert [each.outcome for each in requests_in(traces)] == ["unanswered"]


def test_a_window_has_its_requests_and_names_the_processes_that_its_budget_cuts_short(make_run):
    run = make_run()
    numbers = [run.work(NESTED) for _ in range(100)]
    since_ns = requests_in(run.traces())[50].start_ns
    whole, short = run.traces(), run.traces()

    whole.recordings.restrict(since_ns, 1 << 30)
    short.recordings.restrict(since_ns, 4 * SEGMENT_BYTES)

    assert set(numbers[50:]) <= {each.id for each in requests_in(whole)} <= set(numbers[30:])
    assert whole.root_of(numbers[0]) is None
    assert max(map(whole.times.whole_since_ns, "pq")) <= since_ns < min(map(short.times.whole_since_ns, "pq"))
    assert requests_in(short)[-1].id == numbers[-1]


@pytest.mark.parametrize("is_compiled", [True, False])
def test_a_loop_of_very_many_messages_says_what_is_left_out(make_run, monkeypatch, is_compiled):
    monkeypatch.setattr(tree, "MESSAGES_MAX", 50)
    if not is_compiled:
        monkeypatch.setattr(scan, "compiled", lambda: None)
    monkeypatch.setattr(turns, "RECORDS_MAX", 330)  # less than lie between the first message and the last
    run = make_run()
    number = told(run, Player.bounce(left=399))
    traces = run.traces()

    first = run.read(number, traces)
    assert (len(first.messages), first.is_exact) == (50, False)
    assert first.left_out == Counter({("bounce", "a"): 175, ("bounce", "b"): 175})
    last = run.read(traces.last_of("bounce"), traces)
    assert {(each.fate, each.end_ns is None) for each in last.messages} == {("handled", False)}
    assert (last.messages[0].id, len(last.messages), last.left_out.total(), last.is_exact) == (number, 20, 380, True)


@pytest.mark.parametrize("is_compiled", [True, False])
def test_a_request_with_long_runs_of_messages_keeps_its_answer(make_run, monkeypatch, is_compiled):
    monkeypatch.setattr(tree, "MESSAGES_MAX", 50)
    if not is_compiled:
        monkeypatch.setattr(scan, "compiled", lambda: None)
    run = make_run(segment_bytes=1 << 16)
    number = run.ask("a", Player.spread(count=200))
    traces = run.traces()

    request = run.read(number, traces)

    assert (request.subject.answer, len(request.messages), request.left_out.total()) == ("200", 50, 352)
    assert {each.fate for each in request.messages[1:]} == {"handled"}


def test_the_end_of_a_log_has_all_lines_since_a_time(tmp_path):
    lines = [msgspec.json.encode({"hlc": second * 10**9, "event": "x" * 50}) + b"\n" for second in range(1, 5001)]
    path = tmp_path / "p.jsonl"
    path.write_bytes(b"".join(lines))

    for first in (0, 1, 2500, 4700, 4999):
        wanted = b"".join(lines[first:])
        found = b"".join(log_since(path, first * 10**9 + 10**8))
        assert found.endswith(wanted)
        assert len(found) <= 2 * len(wanted) + 20_000
    assert list(log_since(tmp_path / "gone.jsonl", 1)) == []
