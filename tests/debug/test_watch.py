"""`replay --changes` and `--stop-when` name the input that has changed a value, for each sort of actor and input."""

from __future__ import annotations

import inspect
import io
import json
import pdb
import sys
from functools import partialmethod

import pytest

from tests.debug import changing_kinds as kinds
from tests.debug.changing_kinds import Fetch, Hold, Login, Pay, Score
from tests.debug.recorded_actor import Recorded
from zactor import Actor, Secret, Table, on
from zactor.cli.main import run
from zactor.cli.output.change_texts import message_text
from zactor.debug.changes.attributes import StopCondition
from zactor.debug.changes.change_texts import change_texts
from zactor.debug.changes.changes import Change
from zactor.debug.changes.snapshots import MISSING
from zactor.debug.replays.replay import Replay
from zactor.debug.replays.watch import ChangeWatch
from zactor.recording.file import read
from zactor.topology.plugins import registry

pytestmark = pytest.mark.costly

CLIENT = "outside-0"

STORE = """\
name: store
nodes:
  kv: {kind: raft.peer, replicas: 3, links: {peers: kv}, settings: {machine: kv.store}}
  fenced: {kind: kv.fenced}
sim: {workload: kv.workload, clients: 1, settings: {rest_ms: 200}, for: 2s}
nemesis:
  - {at: 0.1s, do: drift, node: kv/0, ppm: 200}
  - {at: 0.1s, do: drift, node: kv/1, ppm: 200}
  - {at: 0.1s, do: drift, node: kv/2, ppm: 200}
"""


@pytest.fixture(scope="module")
def till(tmp_path_factory):
    till = Recorded(tmp_path_factory.mktemp("run"), kinds.Till)
    till.first = till.send(Pay(name="ada", cents=5))
    till.send(Pay(name="bob", cents=1))
    till.fetch = till.send(Fetch())
    till.send(Hold(), Hold(), Login(password=Secret("hunter2")))
    till.refund = till.send(Pay(name="ada", cents=-2))
    till.send(Pay(name="ada", cents=10))
    till.crash(seconds=0.005)  # within `on_start`
    till.crash()
    till.end()
    return till


@pytest.fixture
def replay(capsys):
    def call(recorded, *words, code=0, node="a"):
        found = run(["replay", node, "-r", str(recorded.folder), *words])
        printed = capsys.readouterr()
        assert found == code, printed
        return printed

    return call


def rows(printed):
    """Return the sort of each input, and its changes as texts."""
    inputs = map(json.loads, printed.out.splitlines())
    return [
        (row["input"], *(f"{each['path']}: {each['old']} -> {each['new']}" for each in row["changes"]))
        for row in inputs
    ]


def line_of(function, text=""):
    lines, first = inspect.getsourcelines(function)
    return first + next(index for index, line in enumerate(lines) if text in line)


def test_a_line_has_the_time_the_message_its_sender_its_id_and_both_values(till, replay):
    printed = replay(till, "--changes", "accounts['ada']")

    first = printed.out.splitlines()[0].split("  ")
    assert first[1:] == [
        f"Pay(name='ada', cents=5) from {CLIENT}",
        till.first,
        "accounts['ada']: nothing -> 5",
    ]
    assert first[0].endswith(":21.100")
    assert "changed accounts['ada']" in printed.err


def test_a_long_field_of_a_message_hides_no_other():
    assert message_text(Pay(name="a" * 500, cents=7), 30) == "Pay(name='aaaaaaaaa..., cents=7)"


def test_a_restart_shows_what_was_lost_and_not_what_was_read_back(till, replay):
    assert rows(replay(till, "--changes", "accounts", "payments", "--json")) == [
        ("start", "accounts: None -> {}", "payments: None -> 0"),
        ("message", "accounts['ada']: None -> 5", "payments: 0 -> 1"),
        ("message", "accounts['bob']: None -> 1", "payments: 1 -> 2"),
        ("message", "accounts['ada']: 5 -> 3", "payments: 2 -> 3"),
        ("restart", "accounts['ada']: 3 -> 5", "payments: 3 -> 0"),
        ("message", "accounts['ada']: 5 -> 15", "payments: 0 -> 1"),
        ("restart", "payments: 1 -> 0"),
    ]


def test_each_part_of_an_async_handler_and_a_timer_are_inputs_of_their_own(till, replay):
    lines = replay(till, "--changes", "rate").out.splitlines()

    place = f"changing_kinds.py:{line_of(kinds.Till.fetch, 'await')}"
    assert lines[0].endswith(f"{till.fetch}  rate: nothing -> 0")
    assert lines[1].endswith(f", resumed at {place} with the answer of exchange  {till.fetch}  rate: 0 -> 7")
    assert "  timer Tick()  " in lines[2]
    assert lines[2].endswith("rate: 7 -> 8")


def test_batches_and_hooks_are_inputs(tmp_path, replay):
    board = Recorded(tmp_path, kinds.Board)
    last = board.send(Score(points=3), Score(points=4))
    board.virtual.processes["p"].kernel.life.stop("a")
    board.virtual.run(seconds=1)
    board.end()

    assert rows(replay(board, "--changes", "--json"))[1:] == [
        ("message", "points[0:2]: None -> [3, 4]"),
        ("on_turn_end", "best: 0 -> 4"),
        ("stop", "points[0:2]: [3, 4] -> None"),
    ]
    assert rows(replay(board, "--changes", "points", "--json", "--message", last))[0][1].endswith("[3, 4]")


def test_a_cancel_is_an_input_and_a_resumed_timer_stays_a_timer(tmp_path, replay, monkeypatch):
    monkeypatch.setattr(kinds.Sleeper, "naps", 0)
    sleeper = Recorded(tmp_path, kinds.Sleeper)
    for message in (kinds.Nap(), Hold()):
        ask = sleeper.outside.ask(sleeper.outside.to("a"), message, 20)
        sleeper.virtual.run(seconds=0.1)
        sleeper.outside.cancel(ask)
        sleeper.virtual.run(seconds=0.1)
    sleeper.send(kinds.Tick())
    sleeper.end()

    lines = [line.split("  ") for line in replay(sleeper, "--changes", "step", "naps").out.splitlines()]

    assert [(what, changes) for _, what, _, changes in lines[1:]] == [
        (f"cancel of Nap() from {CLIENT}", "step: 'start' -> 'start!'"),
        ("cancel", "step: 'start!' -> 'given up'"),
        (f"Tick() from {CLIENT}", "naps: 1 -> 2"),
        (
            f"timer Nap(), resumed at changing_kinds.py:{line_of(kinds.Sleeper.nap, 'await')}",
            "step: 'given up' -> 'rested!'",
        ),
    ]


def test_looking_at_all_attributes_changes_no_output_and_shows_no_secret(till, replay):
    printed = replay(till, "--changes")

    assert "differs" not in printed.out
    assert "later_answer: <Later of" in printed.out
    assert "password: nothing -> ***" in printed.out
    assert "hunter2" not in printed.out
    assert "`password` cannot be tracked, since secrets are never recorded" in printed.err
    assert printed.err.count("`lock` cannot be tracked, since its type lock cannot be copied") == 1
    assert f"{till.refund}  payments: 2 -> 3; accounts['ada']: 5 -> 3; FAILED: a: ValueError: no refunds" in printed.out


def test_one_message_is_shown_with_all_its_parts(till, replay):
    found = rows(replay(till, "--changes", "--message", till.fetch, "--json"))

    assert found == [("message", "rate: None -> 0"), ("result", "rate: 0 -> 7")]
    assert "message 9.9.9 is not among the" in replay(till, "--changes", "--message", "9.9.9", code=2).err


def test_a_message_has_its_answer_though_the_handler_gave_it_after_an_await(till, replay):
    lines = replay(till, "--changes", "--message", till.first).out.splitlines()
    inputs = map(json.loads, replay(till, "--changes", "--message", till.first, "--json").out.splitlines())

    assert [line for line in lines if line.startswith("  answer")] == ["  answer   1"]
    assert [each["answer"] for each in inputs][:2] == ["1", None]


@pytest.mark.parametrize("expression", ["self.accounts['ada'] < old.accounts['ada']", "self.total < old.total"])
def test_stop_when_names_the_input_its_changes_its_handler_and_the_trace(till, replay, expression):
    lines = replay(till, "--stop-when", expression).out.splitlines()

    assert lines[0] == f"{expression} holds for a after this input:"
    assert lines[1].endswith(f"Pay(name='ada', cents=-2) from {CLIENT}  {till.refund}")
    assert lines[2:] == [
        "  changes  payments: 2 -> 3",
        "           accounts['ada']: 5 -> 3",
        "  failed   a: ValueError: no refunds",
        f"  handler  {kinds.__file__}:{line_of(kinds.Till.pay, 'def pay')} Till.pay",
        f"  trace    zactor trace {till.refund} -r {till.folder}",
    ]


def test_a_state_that_is_being_read_back_does_not_stop_the_replay(till, replay):
    printed = replay(till, "--stop-when", "'bob' in old.accounts and 'bob' not in self.accounts", code=1)

    assert "the expression was never true, in " in printed.err
    assert " inputs of a from " in printed.err
    assert "raised" not in printed.err  # although the first input has no `old.accounts`
    assert "no attribute" not in printed.err


def test_an_expression_may_call_a_method_that_calls_super():
    class Base:
        def total(self):
            return self.count

    class Double(Base):
        def total(self):
            return 2 * super().total()

    actor = Double()
    actor.count = 3

    assert StopCondition("self.total() == 6").holds_after(actor)


def test_an_expression_can_hold_after_an_input_that_changes_nothing(till, replay):
    (row,) = rows(replay(till, "--stop-when", "self.payments == old.payments == 1", "--json"))

    assert row == ("result",)


@pytest.mark.parametrize(
    ("expression", "function", "text", "shown"),
    [
        ("self.total < old.total", kinds.Till.pay, "self.accounts[", "-2"),
        ("self.rate == 7", kinds.Till.fetch, "self.rate = 0", "Fetch()"),
        ("self.payments < old.payments", kinds.Till.on_start, "self.accounts", "NameError"),
    ],
)
def test_the_debugger_starts_where_that_handler_begins(till, replay, monkeypatch, expression, function, text, shown):
    output = io.StringIO()
    commands = io.StringIO(f"p {'_message' if function is kinds.Till.fetch else 'message'}\nq\n")
    make = partialmethod(pdb.Pdb.__init__, stdin=commands, stdout=output, nosigint=True, readrc=False)
    monkeypatch.setattr(pdb.Pdb, "__init__", make)

    replay(till, "--stop-when", expression, "--pdb")

    assert f"changing_kinds.py({line_of(function, text)}){function.__name__}()" in output.getvalue()
    assert shown in output.getvalue()


@pytest.mark.platform
def test_a_durable_actor_shows_no_change_that_was_undone_or_that_it_reads_back(tmp_path, replay):
    class Ledger(Actor, durable=True):
        accounts: Table[str, int]
        ticks: int = 0

        @on
        def pay(self, message: Pay) -> int:
            self.accounts[message.name] = self.accounts.get(message.name, 0) + message.cents
            if message.cents < 0:
                raise ValueError("no refunds")
            self.after(0.1, kinds.Tick())
            return 0

        @on
        def tick(self, _message: kinds.Tick) -> None:
            self.ticks += 1

    ledger = Recorded(tmp_path, Ledger)
    ledger.send(Pay(name="ada", cents=5), Pay(name="ada", cents=-2))
    ledger.crash()
    ledger.send(Pay(name="ada", cents=1))
    ledger.end()

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(registry, "find", lambda *_values: Ledger)
        found = rows(replay(ledger, "--changes", "accounts['ada']", "ticks", "--json"))
        stop = replay(ledger, "--stop-when", "self.ticks == 2").out

    assert found == [
        ("start", "ticks: None -> 0"),
        ("message", "accounts['ada']: None -> 5"),
        ("timer", "ticks: 0 -> 1"),
        ("message", "accounts['ada']: 5 -> 6"),
        ("timer", "ticks: 1 -> 2"),
    ]
    assert "timer Tick()" in stop
    assert "Ledger.tick\n" in stop


def test_a_ring_says_from_when_it_knows(tmp_path, replay):
    adder = Recorded(tmp_path, kinds.Adder, ring=1 << 13)
    for _ in range(200):
        adder.send(Score(points=1))
    adder.end()

    printed = replay(adder, "--changes", "sum", "--json")

    first, *others = rows(printed)
    assert first == ("checkpoint", f"sum: None -> {200 - len(others)}")
    assert 0 < len(others) < 200
    assert "older inputs are not in this recording" in printed.err


def test_a_message_to_itself_is_no_timer_and_a_breakpoint_is_passed(tmp_path, replay, monkeypatch):
    adder = Recorded(tmp_path, kinds.Adder)
    adder.send(Score(points=101))
    adder.end()
    monkeypatch.setattr(sys, "breakpointhook", pytest.fail)

    assert rows(replay(adder, "--changes", "--json"))[1:] == [
        ("message", "sum: 0 -> 101"),
        ("message", "sum: 101 -> 100"),
    ]


def test_a_large_attribute_hides_no_other_in_a_line():
    changes = [*(Change(("answers", key), key, MISSING) for key in range(50)), Change(("vote",), "a", "")]

    assert change_texts(changes)[5:] == ["answers[5]: 5 -> nothing", "44 more in answers", "vote: 'a' -> ''"]


@pytest.mark.extra
def test_the_core_of_a_raft_peer_is_followed_in_the_true_time_of_a_simulation(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "store.yaml").write_text(STORE)
    run(["sim", "store.yaml", "--seed", "1", "--record", "full"])
    folder = tmp_path / ".zactor/store/sim/seed-1"
    events = map(json.loads, (folder / "sim.jsonl").read_text().splitlines())
    *_, elected = (each for each in events if each["event"] == "became_leader")
    capsys.readouterr()

    holds = f"self.role == 'leader' and self.term == {elected['term']} and self.commit_index <= self.log.last_index"
    assert run(["replay", elected["node"], "-r", str(folder), "--json", "--stop-when", holds]) == 0

    found = json.loads(capsys.readouterr().out)
    assert {"path": "role", "old": "'candidate'", "new": "'leader'"} in found["changes"]
    assert "leader" in [each["path"] for each in found["changes"]]
    assert abs(found["at_ns"] - elected["true_ns"]) < 10


def test_an_error_of_the_watch_is_no_failure_of_the_actor(tmp_path):
    adder = Recorded(tmp_path, kinds.Adder)
    adder.send(Score(points=1), Score(points=2))
    adder.end()

    def write(each, _changes):
        if each.sort == "message":
            raise BrokenPipeError

    with pytest.raises(BrokenPipeError):
        Replay(read(tmp_path / "p.1.rec"), "a", watch=ChangeWatch(write)).run()


def test_a_missing_recording_is_named(tmp_path, replay):
    adder = Recorded(tmp_path, kinds.Adder)
    adder.crash()
    adder.crash()
    adder.end()
    assert "gone" not in replay(adder, "--changes").err

    (tmp_path / "p.2.rec").unlink()

    assert "the recordings before p.3.rec are gone" in replay(adder, "--changes").err


def test_other_code_shows_its_changes_up_to_the_difference(till, replay, monkeypatch):
    class Other(kinds.Till):
        payments = 100

    monkeypatch.setattr(registry, "find", lambda *_values: Other)
    printed = replay(till, "--changes", "payments", code=4)

    assert "payments: 100 -> 101" in printed.out
    assert f"the answer to {till.first} differs" in printed.out


@pytest.mark.parametrize(
    ("words", "code", "text"),
    [
        (["--changes", "paymets"], 2, "a never had the attribute paymets. Did you mean payments?"),
        (["--stop-when", "self.paymets"], 1, "the actor has no attribute paymets. Did you mean payments?"),
        (["--stop-when", "self.payments > 2 and self.acounts"], 1, "as false: the actor has no attribute acounts. Did"),
        (["--stop-when", "self.payments > 2 and self.accounts['eve']"], 1, "which counts as false: KeyError: 'eve'"),
        (["--stop-when", "payments"], 1, "write self.NAME or old.NAME"),
        (["--stop-when", "self.lock.locked()"], 1, "lock cannot be tracked"),
        (["--stop-when", "self.payments.size"], 1, "'int' object has no attribute 'size'"),
        (["--stop-when", "self.now_ns()"], 1, "the expression raised each time"),
        (["--stop-when", "self.a ="], 2, "invalid syntax at column 8"),
        (["--stop-when", "await self.a"], 2, "'await' outside function at column 1"),
        (["--changes", "log[1:3]"], 2, "does not support slices"),
        (["payments"], 2, "add --changes"),
        (["--changes", "--from", "Pay"], 2, "cannot be used with --from"),
    ],
)
def test_bad_input_gets_the_cause(till, replay, words, code, text):
    assert text in replay(till, *words, code=code).err
