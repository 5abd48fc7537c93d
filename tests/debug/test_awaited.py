"""A trace follows the wait at which a handler stood, and a request ends when its asker stopped waiting."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.debug.planted import DELAY_NS, DELAY_S, Plan, PlantedRun, Work, Worker
from zactor import method
from zactor.cli.commands.trace import trace
from zactor.debug.request.folding import folded, order_text
from zactor.debug.request.listing import failed_ones, requests_in
from zactor.debug.request.reading import read_request
from zactor.debug.request.sentences import main_reasons, outcome_of, reason_text
from zactor.debug.runs.run import RunFolder
from zactor.debug.runs.trace import Traces

pytestmark = pytest.mark.costly

HANG = Work(plan=Plan("", "hang"))
QUICK = Work(plan=Plan("", "sleep"))


class Shop(Worker):
    @method
    async def order(self, is_background_first: bool) -> None:
        targets = ["audit", "bank"] if is_background_first else ["bank", "audit"]
        asks = {each: self.ask(self._to(each), HANG, 50) for each in targets}
        await self.sleep(0.05)
        await asks["bank"]

    @method
    async def leave(self) -> None:
        self.shared = self.ask(self._to("bank"), HANG, 50)

    @method
    async def join(self) -> None:
        self.ask(self._to("audit"), HANG, 50)
        await self.shared

    @method
    def by_timer(self) -> None:
        self.kept = self.later()
        self.after(2 * DELAY_S, Shop.ring())
        self.then(self.ask(self._to("audit"), QUICK), lambda _value, _error: None)
        return self.kept

    @method(interleave=True)
    async def nest(self, left: int) -> None:
        if not left:
            raise LookupError("no ink")
        await self.ask(self.ref, Shop.nest(left - 1))

    @method
    def ring(self) -> None:
        self.kept.reply(None)

    @method
    async def share(self) -> None:
        self.shared = self.ask(self._to("bank"), Work(plan=Plan("", "sleep", "sleep")))

    @method
    async def use_shared(self) -> None:
        self.then(self.ask(self._to("audit"), QUICK), lambda _value, _error: None)
        await self.shared

    @method
    def by_callback(self) -> None:
        later = self.later()
        self.then(self.ask(self._to("bank"), HANG), lambda _value, _error: later.reply(None))
        self.then(self.ask(self._to("audit"), HANG), lambda _value, _error: None)
        return later

    @method
    async def quote_all(self, at_once: int) -> None:
        await self._loop(at_once)

    async def _loop(self, at_once):
        for _ in range(18 // at_once):
            await self._quote(at_once)  # the loop

    async def _quote(self, count):
        for ask in [self.ask(self._to("bank"), QUICK, 50) for _ in range(count)]:
            await ask


def culprit_of_open(run, number):
    run.work(Plan("idle"))  # a simulation lasts until its last turn
    part = run.read(number, run.traces(is_trial=True)).reasons[0].part
    return part.sort, part.node


def ask_within(run, message, timeout_s):
    wait = run.client.ask(run.client.to("a"), message, timeout_s)
    wait.notify = lambda _wait: None
    return wait


@pytest.mark.parametrize("process", ["p", "q"])
@pytest.mark.parametrize("is_background_first", [False, True])
def test_a_hang_is_put_down_to_the_ask_that_is_awaited(tmp_path, process, is_background_first):
    run = PlantedRun(tmp_path, {"a": "p", "bank": process, "audit": process, "idle": "p"}, Shop)
    number = run.ask("a", Shop.order(is_background_first))

    assert culprit_of_open(run, number) == ("sleep", "bank")


def test_a_hang_is_put_down_to_an_ask_that_another_handler_has_made(tmp_path):
    run = PlantedRun(tmp_path, {"a": "p", "bank": "p", "audit": "p", "idle": "p"}, Shop)
    run.client.say("a", Shop.leave())
    number = run.ask("a", Shop.join())

    assert culprit_of_open(run, number) == ("sleep", "bank")


@pytest.mark.parametrize(
    ("name", "culprit"),
    [("by_timer", ("sleep", "a")), ("use_shared", ("sleep", "bank")), ("by_callback", ("unknown", "a"))],
)
def test_an_ask_with_a_callback_gets_no_blame_for_running_beside(tmp_path, name, culprit):
    run = PlantedRun(tmp_path, {"a": "p", "bank": "p", "audit": "p"}, Shop)
    run.client.say("a", Shop.share())

    reasons = run.read(run.ask("a", getattr(Shop, name)(), 6)).reasons

    assert [(each.part.sort, each.part.node) for each in reasons if each.span_ns > DELAY_NS / 10] == [culprit]


def test_a_recording_of_0_8_0_has_an_unknown_wait_only_where_several_were_open():
    traces = Traces([Path(__file__).parent / "format-3" / "p.1.rec"])

    answered, several, single = (read_request(traces, each.id, each.id).reasons[0] for each in requests_in(traces))

    assert [(each.part.sort, each.part.node) for each in (answered, single)] == [("thread", "c"), ("sleep", "e")]
    assert reason_text(several).endswith("which of 2 waits it needed: Work at b, Work at c")


@pytest.mark.parametrize(("share", "is_late"), [(0.5, True), (1.5, False)])
def test_a_request_ends_when_its_client_stops_waiting(tmp_path, share, is_late):
    run = PlantedRun(tmp_path, {"a": "p"})
    wait = ask_within(run, Worker.burn(), share * DELAY_S)
    run.virtual.run(seconds=1)

    request = run.read(wait.id)
    (listed,) = requests_in(run.traces())

    late = "failed after 150 ms: no answer before its deadline; the answer came 150 ms too late"
    assert outcome_of(request) == (late if is_late else "took 300 ms, and answered null")
    assert (request.reasons[0].part.sort, failed_ones([listed]) == [listed]) == ("code", is_late)
    assert (listed.span_ns, round(listed.open_ns / DELAY_NS, 1)) == (request.end_ns - request.start_ns, 1)


def test_a_request_whose_client_has_left_is_open_until_its_handler_ends(tmp_path):
    run = PlantedRun(tmp_path, {"a": "p"})
    ask_within(run, QUICK, DELAY_S / 4)
    run.client.say("a", Work(plan=Plan("", "sleep", "sleep")))
    run.virtual.run(seconds=DELAY_S / 8)
    run.client._cell.kernel.peers.leave()
    run.virtual.run(seconds=5)

    listed, _ = requests_in(run.traces())

    assert (listed.outcome, round(listed.open_ns / DELAY_NS, 1)) == ("failed", 1)


def test_the_deadline_has_run_while_a_request_waited_in_the_socket_of_a_blocked_process(tmp_path):
    run = PlantedRun(tmp_path, {"a": "p"})
    run.work(Plan("a"))
    run.client.say("a", Worker.burn())
    run.virtual.run(until=lambda: run.virtual.processes["p"].kernel.queue)
    wait = ask_within(run, Work(plan=Plan("a")), DELAY_S / 2)
    run.virtual.run(seconds=1)

    request = run.read(wait.id)

    assert (type(wait.error).__name__, request.subject.fate) == ("AskTimeout", "failed")
    assert request.reasons[0].part.message.name == "burn"
    assert [each.id for each in failed_ones(requests_in(run.traces()))] == [wait.id]


def test_the_deadline_has_run_during_a_pause_whose_beginning_was_not_noticed(tmp_path):
    run = PlantedRun(tmp_path, {"a": "p"})
    run.work(Plan("a"))
    run.virtual.pause("p")
    wait = ask_within(run, Work(plan=Plan("a")), 0.5)
    run.virtual.run(seconds=2)
    run.virtual.resume("p")
    stall = {"hlc": run.virtual.processes["p"].wall_ns(), "still_ms": 1500, "own_handler": False, "has_run": False}
    run.virtual.logs.append(("warning", "a", "process_stood_still", stall | {"process": "p"}))
    run.virtual.run(seconds=1)
    traces = run.traces()
    (tmp_path / "log.jsonl").rename(tmp_path / "p.jsonl")

    assert run.read(wait.id, traces).subject.fate == "failed"
    assert [each.id for each in failed_ones(requests_in(traces))] == [wait.id]


@pytest.mark.parametrize("ahead_s", [0.3, 30])
def test_a_client_s_wrong_clock_changes_neither_the_time_nor_the_outcome(tmp_path, ahead_s):
    run = PlantedRun(tmp_path, {"a": "p"})
    world = run.virtual.processes["p"]
    wall_ns = world.wall_ns
    world.wall_ns = lambda: wall_ns() + int(ahead_s * 1e9)
    run.client.say("a", Worker.hold())
    wait = ask_within(run, Work(plan=Plan("a")), 1.5 * DELAY_S)
    run.virtual.run(seconds=1)

    request = run.read(wait.id)

    assert outcome_of(request) == "took 300 ms, and answered 7"
    assert "unknown: not counted; the way to a was slow, or the clocks differ" in reason_text(main_reasons(request)[-1])
    assert [round(each.span_ns / DELAY_NS, 1) for each in requests_in(run.traces())] == [1, 1]


@pytest.mark.parametrize("process", ["p", "q"])
@pytest.mark.parametrize(
    ("at_once", "words"),
    [
        (1, "one after another, at test_awaited.py:{}"),
        (3, "up to 3 at the same time"),
        (18, "all at the same time"),
    ],
)
def test_folded_asks_say_in_which_order_they_ran(tmp_path, process, at_once, words):
    run = PlantedRun(tmp_path, {"a": "p", "bank": process}, Shop)
    line = next(number for number, text in enumerate(Path(__file__).read_text().splitlines(), 1) if "# the" in text)

    rows = folded(run.read(run.ask("a", Shop.quote_all(at_once), 7))).rows

    assert [order_text(row) for row in rows if row.times > 1] == [words.format(line)]


def test_a_restart_ends_the_asks_to_oneself(tmp_path):
    run = PlantedRun(tmp_path, {"a": "p", "idle": "p"}, Shop)
    number = run.ask("a", Shop.nest(2), 3)
    run.work(Plan("idle"))

    spans_ns = [each.end_ns - each.start_ns for each in run.read(number, run.traces(is_trial=True)).messages]

    assert max(spans_ns) < DELAY_NS


def test_the_viewer_marks_an_answer_that_came_too_late(tmp_path):
    run = PlantedRun(tmp_path, {"a": "p"})
    for share in (0.5, 5):
        ask_within(run, Worker.burn(), share * DELAY_S)
        run.virtual.run(seconds=1)

    late, in_time = map(RunFolder(tmp_path).messages.ending_of, (0, 1))
    assert late == ("failed", "FAILED: no answer before its deadline; the answer came 150 ms too late")
    assert in_time == ("answered", "")


def test_a_tell_has_no_exact_time_if_an_effect_is_not_recorded(tmp_path):
    run = PlantedRun(tmp_path, {"a": "p", "b": "q"})
    run.client.say("a", Work(plan=Plan("a", "hold b")))
    run.virtual.run(seconds=1)
    (tmp_path / "q.1.rec").unlink()

    (listed,) = requests_in(run.traces())

    assert (listed.is_exact, run.read(listed.id).is_exact) == (False, False)


def test_the_list_says_that_a_recording_is_damaged(tmp_path, capsys):
    run = PlantedRun(tmp_path, {"a": "p"})
    for _ in range(20):
        run.work(Plan("a"), 0.1)
    run.recorders["p"].close()
    content = bytearray((tmp_path / "p.1.rec").read_bytes())
    content[-900:-800] = b"\xa7" * 100
    (tmp_path / "p.1.rec").write_bytes(content)

    trace(run=str(tmp_path))

    assert "the recording of p is damaged" in capsys.readouterr().err
