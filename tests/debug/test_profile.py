"""The profile of a recorded run that has ended: what it finds in the recordings, and what it says is left out."""

import re
from pathlib import Path

import msgspec
import pytest

from tests.debug.planted import PlantedRun, Worker
from tests.sim import stage
from zactor import Actor, AskTimeout, Ref, Refused, Secret, Workload, method
from zactor.cli.commands.trace import traces_of
from zactor.debug.profile import gathering, window
from zactor.debug.profile.gathering import ProfileReader
from zactor.debug.profile.messages import node_lines
from zactor.topology.read import read
from zactor.trials.recorded_sim import run_recorded

pytestmark = pytest.mark.costly

PROCESSES = {"bank": "bank", "front": "front"}


class Bank(Actor):
    @method(shield=True, concurrency=10)
    async def pay(self, card: Secret, cents: int) -> None:
        await self.sleep(0.2)

    @method
    def count(self, shop: str, number: int, version: int) -> None:
        pass


class Front(Actor):
    bank: Ref[Bank]

    @method
    async def buy(self, number: int) -> None:
        for each in range(30 if number == 8 else 5):
            self.tell(self.bank, Bank.count(shop="north" if each else "south", number=each, version=2))
        for _ in range(2):
            try:
                return await self.ask(self.bank, Bank.pay(card=Secret("4111-1111"), cents=5), 0.1)
            except AskTimeout:
                continue
        raise Refused("not paid")


class Buyer(Workload):
    front: Ref[Front]

    async def run(self) -> None:
        for number in range(10):
            with pytest.raises(Refused):
                await self.ask(self.front, Front.buy(number=number))
            await self.sleep(0.8)


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    text = f"""
name: shop
nodes:
  front: {{kind: "{__name__}:Front", links: {{bank: bank}}}}
  bank: {{kind: "{__name__}:Bank"}}
sim: {{workload: "{__name__}:Buyer", clients: 1, for: 10s, links: {{front: front}}}}
"""
    folder = tmp_path_factory.mktemp("profile") / "run"
    topology = read(text, Path(__file__).with_name("shop.yaml"))
    run_recorded(topology, msgspec.structs.replace(stage.plan(topology), faults=()), folder)
    return folder


def reader_of(run, budget_s=1000):
    return ProfileReader(run, traces_of(None, run), is_running=False, budget_s=budget_s)


def test_the_recordings_show_traffic_slow_requests_and_errors(run):
    profile = reader_of(run).profile(PROCESSES, {}, [])

    shown = "\n".join(line.text for line in profile.lines)
    for pattern in (
        r"^count at bank from front: \d+/s \(before \d+\)",
        r"^largest root: \d+ messages",
        r"^count: \d+% have the same shop$",
        r"^buy at front took 2\d\d ms",
        r"^\d+% in a sleep at bank, in 2 x pay",
        r"^pay at bank: (\d+) of \1 \(before \d+\), AskTimeout; \1 done too late; 2 for one buy$",
        r"^buy at front: (\d+) of \1 \(before \d+\), Refused: not paid",
    ):
        assert re.search(pattern, shown, re.M), shown


def test_a_node_has_the_messages_that_it_gets_and_then_those_that_it_sends(run):
    lines = node_lines(reader_of(run).window, "front")

    assert [line.partition(":")[0] for line in lines] == ["buy", "to bank, pay", "to bank, count"]


def test_a_clock_that_is_ahead_only_shifts_the_times(run):
    traces = traces_of(None, run)
    ahead_ns = dict.fromkeys(map(traces.process_of, (each["name"] for each in traces.instances())), 3600 * 10**9)
    shifted = ProfileReader(run, traces, is_running=False, ahead_ns=ahead_ns, budget_s=1000)
    plain = reader_of(run)

    assert shifted.span.end_ns == plain.span.end_ns - 3600 * 10**9
    assert node_lines(shifted.window, "front") == node_lines(plain.window, "front")


def test_a_flood_shortens_the_window_and_the_profile_says_so(run, monkeypatch):
    monkeypatch.setattr(window, "ROWS_MAX", 40)

    profile = reader_of(run).profile(PROCESSES, {}, [])

    assert any(re.match("messages to .*bank.* over .* old", note) for note in profile.left_out)
    assert profile.lines[0].before is None


def test_nothing_is_begun_after_the_budget(run):
    profile = reader_of(run, budget_s=-1).profile(PROCESSES, {}, [])

    assert (profile.lines, profile.left_out[-1]) == ([], "5 recordings (no time)")


def test_a_path_is_given_up_when_the_budget_is_spent(run, monkeypatch):
    def endless(*_):
        while True:
            pass

    monkeypatch.setattr(gathering, "read_request", endless)
    monkeypatch.setattr(gathering, "PATH_S", -1000)

    profile = reader_of(run).profile(PROCESSES, {}, [])

    assert [line.measure for line in profile.lines].count("slow") == 1
    assert re.fullmatch(r"(\d) of \1 slow paths \(no time\)", profile.left_out[-1])


def test_without_recordings_the_profile_says_which_lines_need_one(tmp_path):
    profile = ProfileReader(tmp_path, None, is_running=False).profile(PROCESSES, {}, [])

    assert profile.left_out[0] == "traffic, slow and errors (need a recording)"


def test_an_answer_after_the_deadline_of_a_client_is_wasted(tmp_path):
    planted = PlantedRun(tmp_path, {"a": "p"})
    for timeout_s in (0.1, 5):
        planted.client.ask(planted.client.to("a"), Worker.burn(), timeout_s).notify = lambda _wait: None
        planted.virtual.run(seconds=0.5)

    profile = ProfileReader(tmp_path, planted.traces(), is_running=False, budget_s=1000).profile({"a": "p"}, {}, [])

    assert any(re.match(r"burn at a: 1 of \d.*no answer; 1 done too late", line.text) for line in profile.lines)
