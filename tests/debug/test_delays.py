"""A trace names the kind and the place of a delay, and calls unknown what its recordings do not show."""

from __future__ import annotations

import contextlib
import random
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path

import pytest

from tests.debug.planted import DELAY_NS, DELAY_S, Plan, PlantedRun, Work, Worker
from zactor import Actor, AskTimeout, Later, Message, method, on
from zactor.cli.commands.trace import trace
from zactor.debug.request.listing import kinds_of, requests_in
from zactor.debug.request.reading import read_request
from zactor.debug.request.sentences import reason_text
from zactor.debug.runs.trace import Traces
from zactor.kernel.actors.turn_disk import TurnDisk
from zactor.recording.file import read
from zactor.world import Write

pytestmark = pytest.mark.costly

WORDS = {
    "sleep": "in a sleep at {}, in Work(",
    "code": "in own code at {}, in Work(",
    "thread": "in a thread at {}, running slow_library(), for Work(",
    "sync": "in a disk sync at {}, for Work(",
    "mailbox": "waiting at {}, behind hold() (planted.py:",
    "busy": "waiting for the process of {}, behind burn() of neighbour (planted.py:",
    "way": "on the way to {}",
}
KINDS = tuple(WORDS)


def culprit(request):
    reason = request.reasons[0]
    assert reason.span_ns > 0.9 * DELAY_NS
    return reason.part.sort, reason.part.node, reason.part.message and reason.part.message.name


def slow_down(run, sender, receiver):
    world = run.virtual.processes[sender]
    send = world.send

    def late(process, *frame):
        delay_ns = DELAY_NS if process == receiver else 0
        run.virtual.push_for(sender, run.virtual.now_ns + delay_ns, partial(send, process, *frame))
        return True

    world.send = late


@pytest.mark.parametrize("seed", range(8 * len(KINDS)))
def test_a_planted_delay_is_named_with_its_kind_and_place(tmp_path, seed):
    lot = random.Random(seed)
    kind = KINDS[seed % len(KINDS)]
    count = lot.randint(2, 10)
    parents = {f"n{index}": f"n{lot.randrange(index)}" for index in range(1, count)}
    places = {node: f"p{lot.randrange(4)}" for node in ("n0", *parents)}
    victim = lot.choice(list(parents))
    if kind in ("way", "busy"):
        places[victim] = places["neighbour"] = "far"
    steps = {(victim, lot.choice(["before", "after"])): kind}
    if kind in ("mailbox", "busy"):
        steps = {(parents[victim], "before"): f"hold {victim}" if kind == "mailbox" else "burn neighbour"}

    def plan(node, steps):
        below = sorted((each for each in parents if parents[each] == node), key=lambda each: each != victim)
        # All processes share the virtual clock, so code that takes time would also delay parallel branches.
        is_parallel = kind not in ("code", "busy") and lot.random() < 0.5
        calls = tuple(plan(each, steps) for each in below)
        return Plan(node, steps.get((node, "before"), ""), steps.get((node, "after"), ""), calls, is_parallel)

    run = PlantedRun(tmp_path, places)
    run.work(plan("n0", {}))
    if kind == "way":
        slow_down(run, places[parents[victim]], "far")
    number = run.work(plan("n0", steps), 4)

    request = run.read(number)

    assert culprit(request) == (kind, victim, {"mailbox": "hold", "busy": "burn", "way": None}.get(kind, "Work"))
    assert WORDS[kind].format(victim) in reason_text(request.reasons[0])
    (listed,) = kinds_of(requests_in(run.traces()))
    assert (listed.count, listed.slowest.id) == (2, number)
    assert listed.slowest.span_ns == pytest.approx(request.end_ns - request.start_ns, abs=10**6)


@pytest.mark.parametrize("slow", range(5))
def test_the_slow_one_among_the_messages_of_a_turn_is_blamed(tmp_path, slow):
    run = PlantedRun(tmp_path, {"a": "p"})
    works = [Work(plan=Plan("a", "code" if index == slow else "")) for index in range(5)]
    client = run.client
    asks = [client.ask(client.to("a"), each) for each in works]

    part = run.read(run.work(Plan("a"))).reasons[0].part

    assert (part.sort, part.message.id) == ("mailbox", asks[slow].id)


def test_a_holder_is_found_that_began_long_before(tmp_path):
    run = PlantedRun(tmp_path, {"a": "p", "other": "p"})
    run.client.say("a", Worker.hold())
    for _ in range(300):
        run.work(Plan("other"), 0.0005)

    reason = run.read(run.work(Plan("a"))).reasons[0]

    assert (reason.part.message.name, reason.because.part.sort) == ("hold", "sleep")
    assert reason.because.part.line.startswith("planted.py:")


def test_a_tell_lasts_until_its_last_effect(tmp_path):
    run = PlantedRun(tmp_path, {"a": "p", "b": "q"})
    run.client.say("a", Work(plan=Plan("a", "hold b")))
    run.virtual.run(seconds=1)

    (listed,) = requests_in(run.traces())

    assert listed.span_ns > DELAY_NS
    assert culprit(run.read(listed.id)) == ("sleep", "b", "hold")


def test_a_paused_process_is_not_taken_for_a_slow_network(tmp_path):
    run = PlantedRun(tmp_path, {"a": "p", "b": "q"})
    run.work(Plan("a", calls=(Plan("b"),)))
    run.client.say("b", Worker.hold())
    run.virtual.run(seconds=0.1)
    run.virtual.pause("q")
    number = run.work(Plan("a", calls=(Plan("b"),)), 1)
    run.virtual.resume("q")
    run.virtual.run(seconds=1)

    assert culprit(run.read(number)) == ("stalled", "b", None)


def test_each_request_of_a_burst_has_its_own_time_in_the_queue_of_a_balancer(tmp_path):
    run = PlantedRun(tmp_path, {"a": "p"}, balancer="front")
    run.ask("front", Work(plan=Plan("a")))
    client = run.client
    asks = [client.ask(client.to("front"), Work(plan=Plan("a", "sleep")), 8) for _ in range(4)]
    run.virtual.run(seconds=3)

    assert [culprit(run.read(each.id))[:2] for each in (asks[0], asks[-1])] == [("sleep", "a"), ("queue", "front")]


class Item(Message[None]):
    pass


class Pooled(Actor):
    @method(concurrency=1)
    async def single(self, seconds: float) -> None:
        await self.sleep(seconds)

    @on(batch=4, wait_s=DELAY_S)
    def items(self, messages: list[Item]) -> None:
        if len(messages) > 1:
            self._cell.kernel.world.virtual.now_ns += 2 * DELAY_NS

    @method(interleave=True)
    async def produce(self) -> AsyncIterator[int]:
        yield 1
        await self.sleep(DELAY_S)
        yield 2

    @method
    async def consume(self) -> int:
        return sum([each async for each in self.stream(self._cell.kernel.ref("b"), Pooled.produce())])


@pytest.mark.parametrize("process", ["p", "q"])
def test_the_path_follows_places_batches_and_streams(tmp_path, process):
    run = PlantedRun(tmp_path, {"a": "p", "b": process}, Pooled)
    run.client.say("a", Pooled.single(DELAY_S))

    numbers = [run.ask("a", each) for each in (Pooled.single(0.0), Item(), Pooled.consume())]

    found = [culprit(run.read(number)) for number in numbers]
    assert found == [("mailbox", "a", "single"), ("mailbox", "a", None), ("sleep", "b", "produce")]
    assert [each.answer for each in run.read(numbers[-1]).messages] == ["3", "a stream of 2 items"]


@pytest.mark.parametrize("hosts", [{}, {"q": "far"}])
@pytest.mark.parametrize("ahead_s", [-3600, -3, -0.4, 0.4, 3])
def test_a_wrong_clock_moves_no_blame(tmp_path, ahead_s, hosts):
    run = PlantedRun(tmp_path, {"a": "p", "b": "q"})
    world = run.virtual.processes["q"]
    wall_ns = world.wall_ns
    world.wall_ns = lambda: wall_ns() + int(ahead_s * 1e9)
    number = run.work(Plan("a", calls=(Plan("b", "thread"),)))
    traces = run.traces()
    traces.hosts = hosts

    large = [each.part for each in run.read(number, traces).reasons if each.span_ns > DELAY_NS / 2]

    assert [(part.sort, part.node) for part in large if part.sort != "unknown"] == [("thread", "b")]


@pytest.mark.parametrize("harm", ["cut", "cut within", "flip", "remove"])
def test_a_harmed_recording_gives_the_true_culprit_or_none(tmp_path, harm):
    run = PlantedRun(tmp_path, {"a": "p", "b": "q"})
    run.work(Plan("b", "code"))
    number = run.work(Plan("a", "hold b", calls=(Plan("b"),)))
    run.recorders["q"].close()
    path = tmp_path / "q.1.rec"
    content = path.read_bytes()
    found = set()
    for at in list(dict(read(path).records))[2:]:
        flipped = content[:at] + bytes([content[at] ^ 1]) + content[at + 1 :]
        path.write_bytes({"cut": content[:at], "cut within": content[: at + 9], "flip": flipped, "remove": b""}[harm])
        found.add(culprit(run.read(number)))

    assert found - {("mailbox", "b", "hold"), ("mailbox", "b", None)} == {("unknown", "b", None)}


@pytest.mark.parametrize("step", ["sleep", "code"])
@pytest.mark.parametrize("process", ["p", "q"])
def test_the_time_of_an_unrecorded_node_in_a_recorded_process_is_unknown(tmp_path, process, step):
    run = PlantedRun(tmp_path, {"a": process, "quiet": "q", "c": "q"}, off="quiet")
    plan = Plan("quiet", step, calls=(Plan("c"),))
    through = run.read(run.work(Plan("a", calls=(plan,))))
    direct = run.read(run.work(plan))

    assert culprit(through)[0] == "unknown"
    assert through.reasons[0].span_ns >= DELAY_NS
    assert not direct.is_exact
    assert {each.fate for each in (*through.messages, *direct.messages)} <= {"answered", "handled"}
    assert [(each.node, each.is_exact) for each in requests_in(run.traces())] == [("a", True), ("quiet", False)]


def test_an_older_recording_has_no_exact_time():
    traces = Traces(list((Path(__file__).parent / "format-1").glob("*.rec")))
    number = traces.last_of("StoreSmall")

    request = read_request(traces, traces.root_of(number), number)

    assert (request.subject.fate, request.is_exact) == ("answered", False)
    assert {part.sort for part in request.parts} <= {"way", "unknown"}
    assert " unknown: an older zactor" in reason_text(request.reasons[0])


def test_the_list_of_an_older_run_says_that_its_times_may_be_too_short(capsys):
    trace(run=str(Path(__file__).parent / "format-1"))

    assert "may have taken longer" in capsys.readouterr().err


def test_an_attempt_brings_its_request_but_not_the_ticks_of_the_balancer(tmp_path):
    run = PlantedRun(tmp_path, {"a": "p", "b": "q"}, balancer="front")
    whole = run.read(run.work(Plan("front", "sleep")))
    root, attempt = (each.id for each in whole.messages if each.wire == Work.wire)

    request = read_request(run.traces(), root, attempt)

    assert any(each.is_timer for each in whole.messages)
    assert [each.id for each in request.messages] == [root, attempt]


@pytest.mark.parametrize(
    ("step", "own_handler", "has_run", "sort"),
    [("code", None, False, "unknown"), ("code", True, True, "code"), ("thread", False, False, "stalled")],
)
def test_a_pause_is_not_put_down_to_the_work_that_it_interrupts(tmp_path, step, own_handler, has_run, sort):
    run = PlantedRun(tmp_path, {"a": "p", "b": "q"})
    before, during, elsewhere, after = (run.work(Plan(node, step)) for node in "aaba")
    for number in (during, elsewhere):
        stall = {"hlc": run.read(number).end_ns, "still_ms": 1000, "own_handler": own_handler, "has_run": has_run}
        run.virtual.logs.append(("info", "a", "process_stood_still", stall | {"process": "p"}))

    assert [culprit(run.read(each))[0] for each in (before, during, elsewhere, after)] == [step, sort, step, step]


@pytest.mark.parametrize(("ahead_s", "is_named"), [(0.1 * DELAY_S, True), (0.9 * DELAY_S, False)])
def test_an_earlier_call_is_named_if_it_may_have_held_the_pool_of_threads(tmp_path, ahead_s, is_named):
    run = PlantedRun(tmp_path, {"a": "p", "b": "p"})
    numbers = [run.work(Plan("a", "thread"), ahead_s), run.work(Plan("b", "thread"))]

    texts = [reason_text(run.read(each).reasons[0]) for each in numbers]

    assert ["behind earlier calls of slow_library() (planted.py:" in each for each in texts] == [False, is_named]


class OnePlace(Actor):
    @method(concurrency=1)
    async def store(self) -> None:
        await self.in_thread(abs, 1)

    @method
    async def try_store(self) -> None:
        with contextlib.suppress(AskTimeout):
            await self.ask(self._cell.kernel.ref("a"), OnePlace.store(), DELAY_S / 4)


def test_the_thread_of_a_cancelled_handler_keeps_messages_waiting(tmp_path):
    run = PlantedRun(tmp_path, {"a": "p", "b": "q"}, OnePlace)
    _, second, _ = (run.ask("b", OnePlace.try_store(), 0.3 * DELAY_S) for _ in range(3))

    assert "waiting at a, behind store()" in reason_text(run.read(second).reasons[0])


def test_no_single_message_is_blamed_for_the_time_of_its_batch(tmp_path):
    run = PlantedRun(tmp_path, {"a": "p"}, Pooled)
    run.client.say("a", Item())

    assert "own code at a, in the batch with Item()" in reason_text(run.read(run.ask("a", Item())).reasons[0])


def test_waits_behind_two_handlers_are_two_reasons(tmp_path):
    run = PlantedRun(tmp_path, {"a": "p"})
    run.client.say("a", Worker.hold())
    run.client.say("a", Work(plan=Plan("a", "sleep", "sleep")))

    reasons = run.read(run.work(Plan("a"))).reasons[:2]

    assert [(each.part.message.name, round(each.span_ns / DELAY_NS)) for each in reasons] == [("Work", 2), ("hold", 1)]


def test_an_ask_that_a_blocked_process_has_not_read_names_the_blocking_handler(tmp_path):
    run = PlantedRun(tmp_path, {"a": "q", "b": "p"})
    run.work(Plan("a", calls=(Plan("b"),)))
    path = tmp_path / "p.1.rec"
    while_blocked = []
    run.virtual.on_death = lambda: while_blocked.append(path.read_bytes())
    blocker = run.work(Plan("b", "die"), 0.1)
    run.virtual.pause("p")
    number = run.work(Plan("a", calls=(Plan("b"),)), 7)
    path.unlink()
    path.write_bytes(while_blocked[0])

    part = run.read(number, run.traces(is_trial=True)).reasons[0].part

    assert (part.sort, part.message.id) == ("mailbox", blocker)


class Moved(Actor):
    @on
    def work(self, message: Work) -> int:
        return 7


def test_a_request_keeps_the_line_that_its_handler_had_before_a_deploy(tmp_path):
    run = PlantedRun(tmp_path, {"a": "p"})
    number = run.work(Plan("a", "code"))
    (tmp_path / "new").mkdir()
    PlantedRun(tmp_path / "new", {"a": "p"}, Moved)
    (tmp_path / "new" / "p.1.rec").rename(tmp_path / "p.2.rec")

    request = run.read(number)

    assert run.traces().contents.place("a", Work.wire).startswith("test_delays.py:")
    assert request.subject.place == request.reasons[0].part.message.place
    assert request.subject.place.startswith("planted.py:")


class Silent(Actor):
    @on(interleave=True)
    async def item(self, message: Item) -> Later[None]:
        await self.disk.append("log", b"x")
        self.disk.commit(1)
        self.never = self.later()
        return self.never

    @method
    async def submit(self) -> None:
        await self.ask(self._cell.kernel.ref("b"), Item(), 0.95 * DELAY_S)


class SilentPeer(Silent):
    @staticmethod
    def _machine_of_member_parts(_settings):
        return object


@pytest.mark.parametrize(("kind", "sort"), [(SilentPeer, "sync"), (Silent, "unknown")])
def test_an_unanswered_message_is_put_down_to_a_sync_only_at_a_peer_with_a_state_machine(tmp_path, kind, sort):
    run = PlantedRun(tmp_path, {"a": "p", "b": "q"}, kind)

    assert culprit(run.read(run.ask("a", Silent.submit())))[:2] == (sort, "b")


class SyncsInTurn(Actor):
    @method
    def put(self, code_ns: int) -> Later[None]:
        self.code_ns = code_ns
        self.done = self.later()
        return self.done

    def on_turn_end(self) -> None:
        if hasattr(self, "done"):
            self._cell.kernel.world.virtual.now_ns += self.code_ns
            disk = TurnDisk(self._cell)
            assert disk.write_synced(Write(disk.folder, "log", 0, b"x"))
            self.done.reply(None)


@pytest.mark.parametrize(("code_ns", "sync_ns", "sort"), [(0, DELAY_NS, "sync"), (DELAY_NS, DELAY_NS // 100, "code")])
def test_a_sync_within_a_turn_is_told_from_the_code_of_that_turn(tmp_path, code_ns, sync_ns, sort):
    run = PlantedRun(tmp_path, {"a": "p"}, SyncsInTurn)

    def write_synced(_write):
        run.virtual.now_ns += sync_ns
        return True

    world = run.virtual.processes["p"]
    world.write_synced = write_synced

    assert culprit(run.read(run.ask("a", SyncsInTurn.put(code_ns))))[:2] == (sort, "a")
    assert any(event == "slow_handler" for _, _, event, _ in run.virtual.logs) == (sort == "code")
    assert world.kernel.cells["a"].busy_ns == code_ns
