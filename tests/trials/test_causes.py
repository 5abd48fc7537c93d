"""A failure of a simulation names its place, where `replay` stops, and its story has what led there."""

from __future__ import annotations

import json
import re
import shlex

import pytest
from msgspec.structs import replace

from tests.sim import stage
from tests.support.user_modules import forgotten_afterwards
from tests.trials import tanks
from zactor.cli.main import run as zactor
from zactor.cli.parsing.selection import note_of
from zactor.sim import runner
from zactor.topology.read import read
from zactor.trials import causes
from zactor.trials.causes import examine, located
from zactor.trials.story import LINES_MAX, story_of

pytestmark = pytest.mark.costly

RUSTY = {"more": "replicas: 3, settings: {rusts: true}", "faults": "{at: 8s, do: kill, node: tank/0}"}


@pytest.fixture
def sim(tmp_path, monkeypatch, capsys):
    """Run `zactor sim` on a topology of tanks. Return its output, and that of the `replay` command that it prints."""
    monkeypatch.chdir(tmp_path)

    def run(*flags, **parts):
        (tmp_path / "tanks.yaml").write_text(tanks.text(**parts))
        assert zactor(["sim", "tanks.yaml", "--seed", "1", *flags]) == 3
        said = capsys.readouterr()
        (command,) = re.findall(r" (replay .* --stop-at \S+)", said.err)
        assert zactor(shlex.split(command)) == 0
        return said.out, capsys.readouterr().out

    return run


def failure(topology, seed=1):
    plan = runner.plan_of(topology, seed)
    return topology, plan, runner.run(topology, plan)


def story(topology, plan, result):
    lines = story_of(examine(topology, plan, result), result.because)
    return [" ".join(line.split()[1:]) for line in lines]


@pytest.mark.parametrize(
    ("by", "after"),
    [
        ("Pour", "Pour(litres=30) from @client-0"),  # one pass handles all five
        ("PourSlowly", "an await in the handler of PourSlowly(litres=30) from @client-0"),
        ("PourLater", "the timer Drip(litres=30)"),
    ],
)
def test_a_broken_invariant_names_its_message_and_the_replay_stops_before_that(sim, by, after):
    said, replayed = sim(client="Pourer", given=f"by: {by}")

    assert re.search(rf"\n  at \d\.\d{{6}} s in tank, after {re.escape(after)}\n", said)
    assert "litres = 30\n" in replayed  # 10 + 20


@pytest.mark.platform
@pytest.mark.parametrize(
    ("node", "more", "client", "name"),
    [
        ("Barrel", "", "Filler", "tank"),
        ("Barrels", "", "OakFiller", "tank:oak"),
        ("Barrel", "copies: 3", "Filler", "tank"),
    ],
)
def test_a_bad_answer_leads_to_the_handler_that_gave_it(sim, node, more, client, name):
    said, replayed = sim(node=node, more=more, client=client, given="most: 7")

    assert re.search(rf"in @client-\d, after the answer 8 from {name} to Fill\(order=", said)
    assert "litres = 7" in replayed


@pytest.mark.parametrize(
    ("front", "replayed"),
    [
        ("{kind: balancer.broker, links: {workers: deep}}", ["deep"]),
        (f"{{kind: '{tanks.HERE}:Funnel', links: {{tank: deep}}}}", ["tank", "deep"]),
    ],
    ids=["balancer", "actor"],
)
def test_a_bad_answer_leads_past_a_balancer_and_on_from_an_actor(tmp_path, monkeypatch, capsys, front, replayed):
    monkeypatch.chdir(tmp_path)
    nodes = f"  tank: {front}\n  deep: {{kind: '{tanks.HERE}:Gauge'}}\n"
    (tmp_path / "tanks.yaml").write_text(re.sub(r"  tank: .*\n", nodes, tanks.text(given="most: 7"), count=1))

    assert zactor(["sim", "tanks.yaml", "--seed", "1"]) == 3

    commands = [shlex.split(each) for each in re.findall(r" (replay .* --stop-at \S+)", capsys.readouterr().err)]
    assert [each[1] for each in commands] == replayed
    assert zactor(commands[-1]) == 0
    assert "litres = 7\n" in capsys.readouterr().out
    assert note_of(tmp_path / ".zactor/tanks/sim/seed-1").blamed == (commands[0][-1], replayed[0])


def test_a_batch_is_named_by_its_last_message(sim):
    said, replayed = sim(node="BatchTank", client="Pourer")

    assert "after Pour(litres=40) from @client-0" in said
    assert "litres = 30\n" in replayed


@pytest.mark.parametrize(
    ("node", "client", "name"),
    [("Sieve", "Filler", "tank"), pytest.param("Sieves", "OakFiller", "tank:oak", marks=pytest.mark.platform)],
)
def test_an_exception_names_its_message(sim, node, client, name):
    said, replayed = sim(node=node, client=client)

    assert re.search(rf"IndexError.*\n  at \S+ s in {name}, after Fill\(order=", said)
    assert "litres = 3" in replayed


def test_an_invariant_that_breaks_without_an_input_names_time_and_process():
    trial = stage.topology(span="1s")
    trial = replace(trial, sim=replace(trial.sim, judges=("./stage.py:never",)))
    topology, plan, result = failure(trial)

    place = located(topology, plan, result).place

    assert (place.actor, place.at_ns, place.stop_at) == ("register", result.wrong_ns, "")


def test_the_story_of_a_stuck_run_goes_to_its_end():
    topology, plan, result = failure(tanks.topology(node="Plug", span="1s"))

    lines = story(topology, plan, result)

    assert result.verdict == "stuck"
    assert len(lines) <= LINES_MAX
    assert any("answer to Fill: AskTimeout" in line for line in lines[-6:])


@pytest.mark.extra
def test_the_replay_of_a_shrunk_failure_stops_in_the_shrunk_run(sim):
    said, replayed = sim("--shrink", "--record", "full", **RUSTY)

    first_s, shrunk_s = map(float, re.findall(r"at (\S+) s in tank/0, after Fill", said))
    assert shrunk_s < 4 < 9 < first_s
    assert "is_rusty = True" in replayed


def test_json_has_the_place(sim):
    said, _ = sim("--json", client="Pourer")

    result = json.loads(said)
    assert result["place"].items() >= {"actor": "tank", "replay": "tank", "at_ns": result["wrong_ns"]}.items()


def test_the_place_of_a_judge_is_the_last_operation_of_its_evidence():
    trial = stage.topology(register="careless: true", faults="{at: 2s, do: power, node: register}", span="3s")
    topology, plan, result = next(each for seed in range(20) if (each := failure(trial, seed))[2].evidence)

    place = located(topology, plan, result).place

    assert f"{place.at_ns / 1e9:.6f} s  read" in result.because
    assert re.fullmatch(r"the answer \w+ from register to Read\(\)", place.after)
    assert place.replay == "register"


def test_a_run_that_does_not_repeat_has_no_place():
    topology, plan, result = failure(tanks.topology(client="Pourer"))

    assert located(topology, plan, replace(result, wrong_ns=result.wrong_ns + 1)).place is None


@pytest.mark.extra
def test_a_story_has_the_messages_between_nodes_and_folds_their_repetition():
    lines = story(*failure(tanks.topology(**RUSTY)))

    assert len(lines) <= LINES_MAX
    assert 0 < sum(bool(re.match(r"tank/\d -> tank/\d Ping", line)) for line in lines) < 25
    assert max(int(count) for count in re.findall(r"(\d+) Ping", "\n".join(lines))) > 300
    faults = ["nemesis kill tank/0", "tank/0 goes down", "tank/0 starts again"]
    assert [line for line in lines if line in faults] == faults
    order = re.fullmatch(r"@client-\d -> tank/0 Fill\(order='(.*)'\)", lines[-2])[1]
    assert lines[-1] == f"tank/0 logs overflowed order={order}"


def test_the_past_of_a_failure_has_only_what_happened_before():
    cut_off = "{at: 2s, do: partition, between: [tank/2, '*'], for: 20s}, " + RUSTY["faults"]
    topology, plan, result = failure(tanks.topology(more=RUSTY["more"], faults=cut_off))
    examination = examine(topology, plan, result)

    def last_s(because, actor):
        return max(each.at_ns for each in examination.past(because) if each.actor == actor) / 1e9

    assert last_s(result.because, "tank/2") < 4 < 9 < last_s(result.because, "tank/1")
    assert last_s("tank/0 and tank/2 differ", "tank/2") > 9


def test_a_late_message_says_how_long_it_took():
    faults = "{at: 6s, do: pause, node: tank/1, for: 600ms}, " + RUSTY["faults"]

    lines = story(*failure(tanks.topology(more=RUSTY["more"], faults=faults)))

    assert any(re.match(r"tank/\d -> tank/1 Ping.* \[sent 5\d\d.*ms before\]", line) for line in lines)


@pytest.mark.extra
def test_a_long_run_keeps_its_last_inputs(monkeypatch):
    topology, plan, result = failure(tanks.topology(**RUSTY))
    place = located(topology, plan, result).place
    monkeypatch.setattr(causes, "INPUTS_MAX", 100)

    examination = examine(topology, plan, result)

    assert len(examination.inputs) <= 100
    assert examination.place() == place
    assert "first inputs are left out" in next(story_of(examination, result.because))


def test_the_story_of_a_bundle_is_printed_before_its_verdict(sim, capsys):
    sim(client="Pourer")

    assert zactor(["sim", ".zactor/tanks/sim/seed-1.json", "--story"]) == 3

    told, _, _ = capsys.readouterr().out.partition("seed 1 ")
    assert re.findall(r"@client-0 -> tank +Pour\(litres=(\d+)\)", told) == ["10", "20", "30"]


BEACONS = """\
from zactor import Actor, Message, on

class Flash(Message[None]):
    pass

class Beacon(Actor):
    port: int

    async def on_start(self):
        await self.udp.listen(f"udp://127.0.0.1:{self.port}")
        self.after(0.5, Flash())

    @on
    def flash(self, message: Flash) -> None:
        self.udp.send([("127.0.0.1:98", b"hello")])
"""


@pytest.mark.parametrize("fault", ["double, rate: 100%", "far, by: 10ms"])
@pytest.mark.parametrize(("at", "unnoticed"), [("300ms", set()), ("800ms", {0})])
def test_a_fault_that_meets_only_a_datagram_is_noticed(tmp_path, fault, at, unnoticed):
    (tmp_path / "beacons.py").write_text(BEACONS)
    nodes = "".join(f"  b{port}: {{kind: ./beacons.py:Beacon, settings: {{port: {port}}}}}\n" for port in (98, 99))
    text = tanks.text(span="2s", faults=f"{{at: {at}, for: 300ms, between: [b98, b99], do: {fault}}}")

    with forgotten_afterwards():
        found = examine(*failure(read(text.replace("sim:", f"{nodes}sim:"), tmp_path / "tanks.yaml")))

    assert found.unnoticed == unnoticed
