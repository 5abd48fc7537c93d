"""Each tool shows a user's state machine, typed or of bytes, and not the peer around it."""

from __future__ import annotations

import inspect
import io
import json
import re
import shlex
from dataclasses import dataclass
from pathlib import Path

import msgspec
import pytest

from nodes.raft import RaftPeer
from tests.machines import seen_tallies
from tests.machines.seen_tallies import ByteTally, Tally
from zactor import Actor, Entry, Machine, MachineClient, Replicated, Secret, launch, method
from zactor.cli.main import run as zactor
from zactor.debug.changes.attributes import attributes_of, subject_of
from zactor.debug.display.commands import opened
from zactor.debug.display.formatting import text_of_value
from zactor.debug.runs.run import RunFolder
from zactor.errors import Refused
from zactor.kernel.formats.machine_calls import codec_of, encode_failure, encode_refused_call
from zactor.message import format_id
from zactor.recording.machines import shapes_of
from zactor.sim import runner
from zactor.sim.guards import escapes
from zactor.sim.search.seed import search
from zactor.testing import BrokenInvariant
from zactor.topology.plugins import registry
from zactor.topology.read import read

pytestmark = pytest.mark.costly

HERE = Path(seen_tallies.__file__)
RUN = ".zactor/tallies/sim/seed-1"


def text(machine=Tally, kind="raft.peer", *, settings="", judges="", faults="{at: 1h, do: kill, node: tally}"):
    return f"""\
name: tallies
nodes:
  tally: {{kind: {kind}, replicas: 3, settings: {{machine: '{HERE}:{machine.__name__}'}}}}
sim:
  workload: '{HERE}:Adder'
  settings: {{is_typed: {str(machine is Tally).lower()}, {settings}}}
  links: {{tally: tally}}
  judges: [{judges}]
  for: 3s
nemesis: [{faults}]
"""


def encode_call(call):
    return codec_of(type(call)).encode(call)


def place_of(function):
    return f"{HERE.name}:{inspect.unwrap(function).__code__.co_firstlineno}"


def method_of(machine, name):
    if machine is Tally:
        return Tally.__zactor_calls__[name].function
    return machine.apply if name == "add" else machine.query


@pytest.fixture
def command(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)

    def run(line, code=0):
        found = zactor(shlex.split(line))
        said = capsys.readouterr()
        assert found == code, said
        return said.out + said.err

    return run


@pytest.fixture(
    params=[(Tally, "raft.peer"), (Tally, "paxos.peer"), (ByteTally, "raft.peer")], ids=["raft", "paxos", "bytes"]
)
def failed(request, command):
    """Let a seed fail. Return the machine, what `sim` has said, and the peer and the message that it blames."""
    machine, kind = request.param
    Path("tallies.yaml").write_text(text(machine, kind))
    said = command("sim tallies.yaml --seed 1", 3)
    [(peer, message)] = re.findall(r" replay (\S+) .* --stop-at (\S+)", said)
    return machine, said, peer, message


def test_the_replay_of_a_failure_stops_before_the_method_with_the_attributes_of_the_machine(failed, command):
    machine, said, peer, message = failed

    stopped = command(f"replay {peer} -r {RUN} --stop-at {message}")

    assert f"from {peer} to add(amount=5) at {place_of(method_of(machine, 'add'))}\n" in said
    assert re.findall(r"(\w+) = (.*)", stopped) == [("total", "25")]


@pytest.mark.parametrize("flags", ["--stop-at {message}", "--stop-when 'self.total > 30'"])
def test_the_debugger_stops_in_the_method(failed, command, monkeypatch, flags):
    machine, _, peer, message = failed
    monkeypatch.setattr("sys.stdin", io.StringIO("p 'total is', self.total\nc\n"))

    said = command(f"replay {peer} -r {RUN} {flags.format(message=message)} --pdb")

    assert re.search(rf"seen_tallies.py\(\d+\){method_of(machine, 'add').__name__}\(\)", said)
    assert "('total is', 25)" in said


def test_each_command_has_its_own_changes_at_the_leader_and_at_a_follower(failed, command):
    machine, _, peer, message = failed
    follower = next(each for each in ("tally/0", "tally/1") if each != peer)

    for node in (peer, follower):
        listed = command(f"replay {node} -r {RUN} --changes --json").splitlines()
        inputs = [json.loads(line) for line in listed if line[:1] == "{"]
        assert {change["path"] for each in inputs for change in each["changes"]} == {"total"}
        added = [each["changes"][0]["new"] for each in inputs if each["message"] == "add(amount=5)"]
        assert added[:5] == ["5", "10", "15", "20", "25"]

    whole = command(f"replay {peer} -r {RUN} --changes --message {message}")
    assert re.match(
        rf"\S+ s  add\(amount=5\) from @client-0  {message}\n  changes  total: 25 -> 31\n  answer +\"?31", whole
    )
    assert re.search(rf"handler +{HERE}:\d+ {method_of(machine, 'add').__qualname__}\n", whole)
    assert "own_name" in command(f"replay {peer} -r {RUN} --changes own_name")  # the peer's, if it is named


def test_stories_and_traces_show_the_command_with_its_line(failed, command):
    machine, _, peer, _ = failed

    story = command(f"sim {RUN}.json --story --changes", 3)
    traced = command(f"trace add --where amount=5 -r {RUN}")

    place = place_of(method_of(machine, "add"))
    assert re.search(rf"-> {peer} +add\(amount=5\)  \[{place}\]\n +=> total: 25 -> 31\n", story)
    assert f"read()  [{place_of(method_of(machine, 'read'))}]" in story
    assert "_member_parts" not in story
    assert f'Submit(commands=[add(amount=5)], at="{place}", ' in traced


def ids_of(name):
    """Return the target and the id of each message of the client with this call."""
    run = RunFolder(Path(RUN))
    messages = run.messages
    rows = [row for row in range(len(messages)) if messages.names[messages.sender[row]] == "@client-0"]
    rows = [row for row in rows if f"{name}(" in str(messages.fields(row))]
    return [(messages.names[messages.target[row]], format_id(messages.id.item(row))) for row in rows]


def test_a_replay_stops_before_a_query(failed, command):
    peer, message = ids_of("read")[-1]

    assert "total = 25" in command(f"replay {peer} -r {RUN} --stop-at {message}")
    assert re.search(
        r"read\(\).*\n  changes  none\n  answer +\"?25",
        command(f"replay {peer} -r {RUN} --changes --message {message}"),
    )


def test_a_replay_leads_to_the_command_that_has_halted_the_machine(command):
    Path("tallies.yaml").write_text(text(settings="how: raise"))
    command("sim tallies.yaml --seed 1", 3)
    peer, message = ids_of("misbehave")[0]

    said = command(f"replay {peer} -r {RUN} --changes --message {message}")

    assert re.search(r"misbehave\(how=\"raise\"\).*\n.*\n  failed .*ZeroDivisionError", said)


def test_a_replay_says_if_a_command_has_never_reached_the_machine(command):
    Path("tallies.yaml").write_text(text().replace("judges: []", f"judges: ['{HERE}:nothing_waits']"))
    said = command("sim tallies.yaml --seed 1", 3)
    [replay] = re.findall(r" (replay .* --stop-at \S+)", said)

    assert "never reached the machine, which had this state at the end:\ntotal = 0" in command(replay)


class Coin(msgspec.Struct, tag=True):
    cents: int


class Note(msgspec.Struct, tag=True):
    euros: int


@dataclass
class Purse:
    owner: str
    held: list[Coin | Note]


class Bank(Machine):
    @method
    def store(self, purse: Purse) -> Coin | Note | None: ...


def test_values_within_a_call_and_a_result_have_their_names():
    shapes = shapes_of(Bank)
    call = opened(encode_call(Bank.store(Purse("ada", [Coin(5), Note(10)]))), shapes.commands)
    results = [opened(codec_of(Bank.store).encode_answer(1, each), shapes.answers) for each in (Note(10), None)]

    assert text_of_value(call) == 'store(purse=Purse(owner="ada", held=[Coin(cents=5), Note(euros=10)]))'
    assert list(map(text_of_value, results)) == ["Note(euros=10)", "null"]


def test_the_bytes_of_a_typed_machine_are_shown_as_calls_and_results():
    shapes = shapes_of(Tally)
    calls = [encode_call(Tally.add(5)), encode_refused_call("too odd"), b"\x93junk"]
    results = [codec_of(Tally.add).encode_answer(1, 7), encode_failure(1, Refused("not below 0"))]

    shown = [*(opened(each, shapes.commands) for each in calls), *(opened(each, shapes.answers) for each in results)]

    expected = [
        "add(amount=5)",
        'RefusedCall(because="too odd")',
        r"b'\x93junk'",
        "7",
        'Refused(because="not below 0")',
    ]
    assert list(map(text_of_value, shown)) == expected


@pytest.mark.parametrize("machine", [Tally, ByteTally])
def test_an_invariant_gets_the_machines(command, machine):
    Path("tallies.yaml").write_text(text(machine, judges=f"'{HERE}:is_round'"))

    said = command("sim tallies.yaml --seed 1", 3)

    assert re.search(r"is_round: tally/\d has 31\n", said)
    assert re.search(r"add\(amount=5\).* total: 25 -> 31", said)
    assert f"after add(amount=5) at {place_of(method_of(machine, 'add'))}" in said
    [replay] = re.findall(r"replay tally/\d .*--stop-at \S+", said)
    assert re.search(r"total\W+25\b", command(replay))


@pytest.mark.parametrize("is_installed", [False, True])
@pytest.mark.parametrize("how", ["time", "gmtime", "random", "seed"])
def test_a_clock_or_a_random_number_in_a_machine_is_an_escape(monkeypatch, how, is_installed):
    if is_installed:
        monkeypatch.setattr(escapes, "_is_installed", lambda file: file == str(HERE))
    topology = read(text(settings=f"how: {how}"), HERE.with_name("tallies.yaml"))

    result = runner.run(topology, runner.plan_of(topology, 1))

    line = seen_tallies.MISTAKES[how].__code__.co_firstlineno
    assert result.rule == "escape"
    assert re.match(rf"{HERE}:{line}: \S+: a state machine cannot use it", result.because)


@pytest.mark.parametrize(("name", "is_met"), [("add", True), ("misbehave", False)])
def test_the_fault_refuse_names_a_command(name, is_met):
    fault = f"{{at: 0s, do: refuse, between: [tally, '*'], for: 2s, messages: [{name}]}}"
    topology = read(text(faults=fault), HERE.with_name("tallies.yaml"))

    assert ("refuse" in runner.run(topology, runner.plan_of(topology, 1)).acted) is is_met


def test_the_adversary_tells_commands_apart(monkeypatch):
    monkeypatch.setattr(registry.module_of(HERE), "BUG", -1)
    topology = read(text(settings="everybody: true").partition("  for: 3s")[0], HERE.with_name("tallies.yaml"))
    plan = runner.plan_of(topology, 1)

    outcome = search(topology, plan, runner.run(topology, plan), 1, 1)

    assert {"add", "read"} <= {name for pair in outcome.reached for _, name in pair}


class Till(Actor):
    tally: Replicated

    def on_start(self) -> None:
        self.client = MachineClient(self, self.tally)

    @method
    async def add(self, amount: int) -> int:
        return await self.client.ask(Tally.add(amount))

    @method
    async def read(self) -> int:
        return await self.client.ask(Tally.read())


def add_till(stage):
    stage.add("tally/0", RaftPeer, machine=f"{HERE}:Tally", peers=[])
    return stage.add("till", Till, tally=["tally/0"])


def test_a_script_holds_one_command_and_its_answer(simulated):
    till = add_till(simulated)
    simulated.hold("till", "tally", Till.add)  # an actor's method is no command, whatever its name
    assert simulated.ask(till, Till.add(5)) == 5
    simulated.hold(["till", "tally"], ["till", "tally"], Tally.add)
    assert simulated.ask(till, Till.read()) == 5

    simulated.tell(till, Till.add(5))

    assert not simulated.deliver("till", "tally", Tally.add).is_answer
    assert simulated.deliver("tally", "till", Tally.add).is_answer
    assert simulated.ask(till, Till.read()) == 10


def test_a_broken_invariant_of_a_stage_has_the_changes_of_the_machine(virtual):
    till = add_till(virtual)
    virtual.add_invariant(f"{HERE}:is_round")

    with pytest.raises(BrokenInvariant, match="total: 0 -> 31") as broken:
        virtual.ask(till, Till.add(30))

    assert "_member_parts" not in str(broken.value)


def test_a_peer_that_has_stopped_still_stands_for_its_machine(virtual):
    virtual.ask(add_till(virtual), Till.add(7))
    peer = virtual.actor("tally/0")

    peer._cell.kernel.life.stop_now(peer._cell, "the test wants that")
    virtual.run(1.0)  # it writes a snapshot

    assert peer._cell is None
    assert attributes_of(subject_of(peer)) == {"total": 7}


def test_the_story_of_a_stage_shows_calls_and_answers(virtual):
    virtual.ask(add_till(virtual), Till.add(7))

    assert f"<- add(amount=7) at {place_of(method_of(Tally, 'add'))} from till\n" in virtual.story()
    assert re.search(r"till +gets 7\n", virtual.story())


@pytest.mark.live
def test_a_slow_method_and_the_log_are_shown_with_their_line(tmp_path, command):
    Path("tallies.yaml").write_text(text().partition("sim:")[0].replace("replicas: 3", "replicas: 1"))
    with launch("tallies.yaml", folder=tmp_path / ".zactor") as client:
        client.ask("tally", Tally.add(5), 60)
        client.ask("tally", Tally.misbehave("slow"), 60)
        client.ask("tally", Tally.pay(Secret("4111-1111")), 60)
        listed = command("raft log -t tallies.yaml")
    slow = command("logs -t tallies.yaml --event slow_handler --json")

    assert f"add(amount=5) at {place_of(method_of(Tally, 'add'))}\n" in listed
    events = [json.loads(line) for line in slow.splitlines()]
    places = [place_of(method_of(Tally, name)) for name in ("misbehave", "pay")]
    assert set(places) <= {each.get("at") for each in events}, events
    assert 'misbehave(how="slow")' in [each["message"] for each in events]
    traced = " ".join(command("trace -t tallies.yaml pay --slowest").split())
    assert re.search(rf"in own code at tally/0, in pay\(.*\) \({places[1]}\)", traced), traced
    assert "4111" not in slow + listed + traced


def test_after_a_slow_batch_each_command_is_timed_alone(virtual):
    add_till(virtual)
    virtual.ask("till", Till.add(0))
    cell = virtual.actor("tally/0")._cell
    entries = [Entry(9, 0, 1, encode_call(call)) for call in (Tally.add(5), Tally.misbehave("wait"))]
    described = []
    with pytest.MonkeyPatch.context() as patch:
        clock_ns = [cell.kernel.world.now_ns()]
        patch.setattr(type(cell.kernel.world), "now_ns", lambda _world: clock_ns[-1])
        patch.setitem(registry.module_of(HERE).MISTAKES, "wait", lambda: clock_ns.append(clock_ns[-1] + 10**8))
        patch.setattr(cell.kernel.slow, "add_part", lambda _began, _busy, describe: described.append(describe()))
        for _ in range(2):
            cell.machine.apply(entries, [1, 2])

    slow = 'misbehave(how="wait")'
    assert described == [(f"add(amount=5), {slow}", ""), (slow, place_of(method_of(Tally, "misbehave")))]
