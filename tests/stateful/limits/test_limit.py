"""The promises of `entities.limit`, for workflows, durable actors and entities alike."""

from __future__ import annotations

import enum
import uuid

import pytest

from nodes.entities.limit.actor import EachKey, StepLimiter
from tests.stateful.limits import kinds
from tests.stateful.limits.kinds import Job, outside, visit
from tests.stateful.limits.restarts import restart_within_process
from zactor import Limit, Message, RunParked, Workflow, start_of
from zactor.stateful.durable.export import pieces_of
from zactor.stateful.durable.messages import GetCopy
from zactor.stateful.entities import timers
from zactor.stateful.entities.messages import EraseEntity
from zactor.stateful.limits import lines
from zactor.stateful.limits.holder import PermitHolder
from zactor.stateful.workflows.messages import EraseRun

pytestmark = pytest.mark.costly

WORKERS = {
    "workflow": (kinds.Enrich, {"shards": 2}),
    "durable": (kinds.Worker, {}),
    "entity": (kinds.Workers, {"shards": 2}),
}
each_worker = pytest.mark.parametrize("site", WORKERS, indirect=True)


class Site:
    """The limit `crm`, and the workers `a` and `b` in two further processes."""

    def __init__(self, stage, sort):
        self.stage = stage
        self.sort = sort
        outside.visits.clear()
        outside.now_s = lambda: stage.now_ns / 1e9

    def begin(self, *, kind=None, threads=None, **numbers):
        own, keys = WORKERS[self.sort]
        self.stage.add("crm", StepLimiter, **numbers)
        for name in "ab":
            self.stage.add(name, kind or own, crm="crm", **keys, **({"thread_pool_size": threads} if threads else {}))

    def address(self, name, node="a"):
        return node if self.sort == "durable" else f"{node}:{name}"

    def submit(self, name, node="a", **fields):
        job = Job(name=name, **fields)
        self.stage.ask(self.address(name, node), start_of(job) if self.sort == "workflow" else job)

    def occupy(self, *job, **fields):
        self.submit(*job, **fields)
        self.finish(1)

    def submit_many(self, count, prefix="", **fields):
        names = [f"{prefix}{index:02}" for index in range(count)]
        for index, name in enumerate(names):
            self.submit(name, "ab"[index % 2], **fields)
        return names

    def finish(self, count, within=60):
        self.stage.until(lambda: len(set(outside.names())) == count, within)

    def counts(self):
        return self.stage.actor("crm").limit_counts()

    def cell(self, node="a"):
        return self.stage.kernel(node).cells[node]


@pytest.fixture
def site(simulated, request):
    return Site(simulated, getattr(request, "param", "workflow"))


@each_worker
def test_so_many_run_at_once_over_all_workers_and_the_first_in_is_the_first_out(site, monkeypatch):
    monkeypatch.setattr(lines, "PLACES_MAX", 3)  # so that most waiters are behind the front of their line
    site.begin(at_once=1)
    names = site.submit_many(12, takes_s=0.5)
    site.finish(12)
    site.stage.run(1)

    assert outside.names() == names
    assert outside.peak() == 1
    assert site.counts() == {"permits": 0, "waiting": 0, "keys": 0}


def test_a_number_a_uuid_and_a_member_of_an_enum_count_as_the_key_that_is_their_text():
    crm = Limit("crm")
    plan = enum.Enum("Plan", {"GOLD": "gold"}, type=str)
    number = uuid.UUID(int=7)

    assert [crm(7), crm(number), crm(plan.GOLD)] == [crm("7"), crm(str(number)), crm("gold")]


@each_worker
def test_a_rate_spaces_the_starts_and_saves_nothing_up(site):
    site.begin(rate="10/s")
    site.submit("early")
    site.stage.run(5)
    site.submit_many(30, "job")
    site.finish(31)

    assert min(outside.gaps_s("job")) > 0.06
    assert 2.85 < sum(outside.gaps_s("job")) < 3.3


@pytest.mark.parametrize(("before", "after", "gap_s"), [("1/h", "1/s", 1), ("1/s", "1/10s", 10)])
@pytest.mark.parametrize("is_of_each_key", [False, True])
def test_a_changed_rate_counts_from_the_last_start(site, before, after, gap_s, is_of_each_key):
    def numbers(rate):
        return {"each_key": EachKey(rate=rate)} if is_of_each_key else {"rate": rate}

    site.begin(**numbers(before))
    for index in range(3):
        site.submit(f"job{index}")
    site.finish(1)
    restart_within_process(site.stage, "crm", **numbers(after))
    site.finish(3)

    assert outside.gaps_s() == pytest.approx([gap_s] * 2, abs=0.5)


@pytest.mark.parametrize(("before", "after"), [(1, 3), (3, 1)])
def test_a_changed_at_once_counts_for_the_steps_that_wait(site, before, after):
    site.begin(at_once=before)
    site.submit_many(before, "old", takes_s=3)
    site.finish(before)
    site.submit_many(9, "new", takes_s=1)  # some begin after the old ones have ended
    restart_within_process(site.stage, "crm", at_once=after)
    site.finish(before + 9)

    assert outside.peak("new") == after


@pytest.mark.extra
@pytest.mark.parametrize("site", ["durable"], indirect=True)
def test_a_backlog_uses_a_rate_of_100_a_second(site):
    site.begin(rate="100/s")
    for index in range(200):
        site.stage.tell("ab"[index % 2], Job(name=str(index)))
    site.finish(200)

    assert 1.95 < sum(outside.gaps_s()) < 2 / 0.9


@each_worker
def test_priorities_go_first_and_keys_take_turns_also_after_a_crash(site):
    site.begin(at_once=1)
    site.submit("blocker", "b", takes_s=8)
    site.stage.run(0.5)
    for name in ("x1", "x2", "x3", "y1", "y2"):
        site.submit(name, tenant=name[0])
    site.submit("idle", priority=-1)
    site.submit("urgent", tenant="x", priority=5)
    site.stage.run(3)
    site.stage.kill("a")
    site.stage.kill("crm")
    site.finish(8)

    assert " ".join(outside.names()) in ("blocker urgent x1 y1 x2 y2 x3 idle", "blocker urgent y1 x1 y2 x2 x3 idle")


def test_each_key_has_its_own_numbers_and_holds_up_no_other_key(site):
    site.begin(at_once=3, each_key=EachKey(at_once=2, rate="2/s"))
    site.submit_many(6, "x", tenant="x", takes_s=2)
    site.submit_many(4, "y", tenant="y")
    site.finish(10)

    assert (outside.peak("x"), outside.names()[-1]) == (2, "x05")
    assert min(*outside.gaps_s("x"), *outside.gaps_s("y")) > 0.37
    site.stage.until(lambda: site.counts()["keys"] == 0, 10)


@pytest.mark.parametrize("victim", ["a", "crm"])
@pytest.mark.parametrize("fault", ["kill", "power"])
def test_the_rate_holds_through_restarts_of_either_side(site, fault, victim):
    site.begin(rate="1/4s")
    site.submit_many(4)
    for count in (1, 2):
        site.finish(count)
        site.stage.run(0.3)
        getattr(site.stage, fault)(victim)
    site.finish(4)

    assert min(outside.gaps_s()) > 3.9


def test_a_limit_with_copies_keeps_its_permits_through_a_failover(site):
    site.begin(at_once=2, copies=3)
    site.submit_many(6, takes_s=2)
    site.finish(2)
    site.stage.kill(site.stage.leader("crm"), stay=True)
    site.finish(6)

    assert outside.peak() == 2


@each_worker
def test_each_attempt_needs_a_permit_and_waiting_counts_towards_no_timeout(site):
    site.begin(rate="1/3s")
    site.submit("flaky", failures=2, timeout_s=0.5)
    site.stage.run(8)

    assert outside.names() == ["flaky"] * 3
    assert min(outside.gaps_s()) > 2.9
    assert len(site.stage.logged("step_failed")) == 2


@pytest.mark.parametrize("how", ["cancel", "erase", "timeout", "stop"])
def test_a_permit_ends_with_its_function_and_no_sooner(site, how):
    site.begin(at_once=1)
    site.occupy("long", takes_s=14, timeout_s=1 if how == "timeout" else 600)
    site.submit("next", "b")
    if how == "cancel":
        site.stage.cancel("a:long")
    elif how == "erase":
        site.stage.ask("a:long", EraseRun())
    elif how == "stop":
        site.stage.allow_failures("has not become ready", "a")
        site.cell().kernel.stopping.stop_node("a", "a test")
    else:
        site.stage.allow_failures(TimeoutError, "a")
        site.stage.run(2)
        assert site.stage.status("a:long").status == "parked"
        assert "visit still runs" in site.cell().durable.warnings()["steps_left"]
    site.finish(2)

    assert 14 <= outside.gaps_s()[0] < 14.5


def test_the_permit_of_a_dead_process_is_free_soon_and_that_of_a_silent_one_after_30_s(site):
    site.begin(at_once=1)
    site.occupy("long", takes_s=1000)
    site.submit("after death", "b", takes_s=1000)
    site.stage.kill("a", stay=True)
    site.finish(2, within=2)
    site.stage.pause("b")
    site.stage.start("a")
    site.stage.until(lambda: len(outside.visits) == 3)

    assert 30 < outside.gaps_s()[1] < 38
    assert [each["holder"] for each in site.stage.logged("permits_expired")] == ["b"]


@pytest.mark.parametrize("waited_s", [0.1, 3])
@pytest.mark.parametrize(
    ("site", "how"), [("workflow", "cancel"), ("workflow", "erase"), ("entity", "")], indirect=["site"]
)
def test_a_waiter_that_is_cancelled_or_erased_leaves_the_line(site, how, waited_s):
    site.begin(at_once=1)
    site.submit("blocker", takes_s=5)
    site.submit("gone")
    site.stage.run(waited_s)
    if how == "cancel":
        assert site.stage.status("a:gone").waits_for == "limit crm: visit"
        assert site.stage.status("a:blocker").waits_for == "visit"
        site.stage.cancel("a:gone")
    else:
        site.stage.ask("a:gone", EraseRun() if how else EraseEntity())
    site.stage.run(0.5)

    assert site.counts()["waiting"] == 0
    site.stage.run(6)
    assert outside.names() == ["blocker"]


@each_worker
def test_a_waiter_that_is_restored_runs_again(site):
    site.begin(rate="1/4s")
    site.submit("first")
    site.submit("second")
    site.stage.run(3)
    content, _ = site.stage.ask(site.address("second"), GetCopy(offset=0))
    for _ in range(2):  # over the waiter itself, and over the job that has ended
        for piece in pieces_of(content):
            site.stage.ask(site.address("second"), piece)
        site.stage.run(7)

    assert outside.names() == ["first", "second", "second"]


@each_worker
def test_while_the_limit_is_down_steps_wait_idly_and_a_warning_names_it(site):
    site.begin(at_once=2)
    site.stage.kill("crm", stay=True)
    site.submit_many(4)
    site.stage.run(5)
    records = [each.shell.commits.committed for each in stores_of(site.cell())]
    site.stage.run(25)

    assert outside.visits == []
    assert records == [each.shell.commits.committed for each in stores_of(site.cell())]
    assert site.cell().durable.warnings() == {"limit_unreachable": "2 steps wait for the limit crm, which does not run"}
    site.stage.start("crm")
    site.finish(4, within=3)


def stores_of(cell):
    return [cell.durable] if cell.sharding is None else cell.durable.shards.values()


@each_worker
def test_crashes_do_not_count_against_a_step_that_only_waits(site):
    site.begin(at_once=1)
    site.occupy("blocker", "b", takes_s=22)
    site.submit("patient")
    for _ in range(4):
        site.stage.run(5)
        site.stage.kill("a")
    site.finish(2, within=10)

    assert site.stage.logged("step_held") == []


@each_worker
def test_thread_pool_size_holds_for_all_steps_of_a_process_and_starves_none(site):
    site.begin(at_once=10, threads=2)
    for index in range(12):
        site.submit(f"job{index}", takes_s=1, timeout_s=1.5, is_limited=index % 3 == 2)
    site.finish(12, within=9)

    assert outside.peak() == 2
    assert site.stage.logged("step_failed") == []


@each_worker
@pytest.mark.parametrize("is_behind_another", [False, True])
def test_an_urgent_step_gets_the_next_thread_ahead_of_steps_without_a_limit(site, is_behind_another):
    site.begin(at_once=10, threads=1)
    for index in range(8):
        site.submit(f"bulk{index}", takes_s=1, is_limited=False)
    if is_behind_another:
        site.submit("usual")
    site.submit("urgent", priority=1)
    site.finish(9 + is_behind_another)

    assert outside.names().index("urgent") <= 2


@pytest.mark.parametrize(("before", "after"), [(1, 3), (3, 1), (0, 2), (2, 0)])
@pytest.mark.parametrize("is_limited", [False, True])
def test_a_restart_within_the_process_takes_another_thread_pool_size(site, before, after, is_limited):
    site.sort = "durable"
    site.begin(at_once=10, threads=before)
    site.occupy("first")
    site.stage.run(1)
    restart_within_process(site.stage, "a", thread_pool_size=after)

    for index in range(6):
        site.submit(f"job{index}", takes_s=1, is_limited=is_limited)
    site.finish(7)

    assert outside.peak("job") == (after or 6)


class Go(Message[list]):
    how: str = ""


def search(*values, limit=None):
    return limit


class Various(Workflow):
    crm: Limit

    async def run(self, message: Go) -> list:
        match message.how:
            case "keyword":
                return [await self.step(search, limit=10), await self.step(search, limit=self.crm)]
            case "position":
                return [await self.step(search, self.crm("x"))]
            case "two":
                return [await self.step(search, limit=[self.crm, self.crm])]
            case "priority":
                return [await self.step(search, limit=self.crm(priority="high"))]
            case "key":
                return [await self.step(search, limit=self.crm(None))]
        return await self.gather(*(self.step(visit, f"{n:02}", 0.5, 0, limit=self.crm) for n in range(40)))


def test_a_keyword_limit_of_the_function_still_reaches_it(site):
    site.begin(kind=Various, at_once=1)

    assert site.stage.ask("a:1", Go(how="keyword")) == [10, None]


def test_one_run_fans_out_under_a_limit(site):
    site.begin(kind=Various, at_once=4)

    assert site.stage.ask("a:1", Go(), 30) == outside.names()
    assert outside.peak() == 4


def test_a_wrong_use_of_a_limit_parks_the_run_at_its_line(site):
    site.begin(kind=Various, at_once=1)
    texts = {"position": "limit=...", "two": "one limit", "priority": "a whole number", "key": "expected a text"}

    for how, text in texts.items():
        with pytest.raises(RunParked, match=rf"test_limit.py:\d+.*{text}"):
            site.stage.ask(f"a:{how}", Go(how=how))


@pytest.mark.parametrize("site", ["workflow", "durable"], indirect=True)
def test_a_step_that_kills_its_process_is_parked_also_if_it_is_queued_each_time(site):
    site.begin(rate="1/15s")
    site.submit("killer", takes_s=100)
    for count in range(1, 5):
        site.stage.until(lambda count=count: len(outside.visits) == count, 90)
        site.stage.kill("a")
    site.stage.run(30)

    (parked,) = site.stage.logged("message_set_aside")
    assert "seems to kill its process" in parked["because"]
    assert len(outside.visits) == 4


@each_worker
def test_queued_steps_follow_their_link_to_another_limit(site):
    site.begin(at_once=1)
    site.stage.add("other", StepLimiter, at_once=1)
    site.stage.kill("crm", stay=True)
    site.submit("waits")
    site.stage.run(3)
    _, _, links = site.stage._kinds["a"]
    links["crm"] = "other"
    site.stage.kill("a")

    site.finish(1, within=5)


@pytest.mark.parametrize("site", ["durable"], indirect=True)
def test_the_rate_holds_and_is_used_while_the_disk_of_the_limit_is_slow_and_afterwards(site):
    site.begin(rate="4/s")
    disk = site.stage.kernel("crm").world.disk_queues.machine
    disk.slowness = 200
    site.submit_many(40)
    site.finish(20, within=15)
    disk.slowness = 1
    site.finish(40)

    assert min(outside.gaps_s()) > 0.18


@pytest.fixture
def exchanges(monkeypatch):
    """The messages of the holder `a` to its limit."""
    sent = []
    next_message = PermitHolder._next_message

    def noted(holder):
        message = next_message(holder)
        if message.holder == "a":
            sent.append(message)
        return message

    monkeypatch.setattr(PermitHolder, "_next_message", noted)
    return sent


def put_to_sleep(site, exchanges, takes_s, **numbers):
    """Let a job of `a` wait for a job of `b`, until `a` has just begun a whole sleep."""
    site.begin(**numbers)
    site.occupy("blocker", "b", takes_s=takes_s)
    site.submit("patient")
    site.stage.until(lambda: exchanges and exchanges[-1].may_sleep)
    site.stage.run(0.5)
    exchanges.clear()


only_durable = pytest.mark.parametrize("site", ["durable"], indirect=True)


@only_durable
@pytest.mark.parametrize("numbers", [{"at_once": 1}, {"rate": "1/47s"}, {"each_key": EachKey(rate="1/47s")}])
def test_a_worker_whose_jobs_only_wait_asks_once_in_ten_seconds_and_is_not_late(site, exchanges, numbers):
    put_to_sleep(site, exchanges, 47, **numbers)
    site.stage.run(40)

    assert len(exchanges) == 4
    site.finish(2)
    assert 46.9 < outside.gaps_s()[0] < 47.2


@only_durable
@pytest.mark.parametrize("news", ["dead worker", "silent worker", "new numbers"])
def test_a_sleeping_worker_gets_a_permit_that_no_exchange_has_freed(site, exchanges, news):
    put_to_sleep(site, exchanges, 500, at_once=1)
    if news == "dead worker":
        site.stage.kill("b", stay=True)
    elif news == "silent worker":
        site.stage.pause("b")
        site.stage.until(lambda: site.stage.logged("permits_expired"))
    else:
        _, settings, _ = site.stage._kinds["crm"]
        settings["at_once"] = 2
        site.stage.kill("crm")

    site.finish(2, within=2)


@only_durable
def test_a_sleeping_worker_reports_new_waiters_and_a_limit_that_is_down(site, exchanges, monkeypatch):
    monkeypatch.setattr(lines, "PLACES_MAX", 1)
    put_to_sleep(site, exchanges, 500, at_once=1)
    site.submit("without a ticket")
    site.stage.run(1.1)
    assert site.counts()["waiting"] == 2

    site.stage.until(lambda: exchanges[-1].may_sleep)
    site.stage.run(1)
    site.stage.kill("crm", stay=True)
    site.stage.until(lambda: "limit_unreachable" in site.cell().durable.warnings(), 3)


@pytest.mark.parametrize("site", ["workflow", "entity"], indirect=True)
def test_a_restart_reads_the_queue_in_many_turns_and_serves_meanwhile_and_keeps_the_order(site, monkeypatch):
    site.begin(at_once=1)
    site.stage.kill("crm", stay=True)
    names = [f"{index:02}" for index in reversed(range(12))]
    for name in names:
        site.submit(name)
    site.submit("urgent", priority=1)
    site.submit("void")
    site.stage.run(3)
    site.stage.kill("a", stay=True)
    site.stage.start("crm")
    monkeypatch.setattr(timers, "PAGE_ROWS", 2)

    with monkeypatch.context() as slow:
        slow.setattr(timers.ShardQueuedSteps, "resume_next_page", lambda _self: None)
        site.stage.start("a")
        site.submit("young")
        site.stage.ask("a:void", EraseRun() if site.sort == "workflow" else EraseEntity())
        site.stage.run(3)
        assert (outside.names(), site.counts()["waiting"]) == ([], 2 * 2 + 1)
    site.cell().durable.wake_all()
    site.finish(14)
    site.stage.run(1)

    assert outside.names() == ["urgent", *names, "young"]
