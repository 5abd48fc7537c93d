"""The commands of `zactor state` on a stage, and those for parked messages. `*` in an expected text is any text."""

from __future__ import annotations

import asyncio
import contextlib
import io
import json
import re
import sys
from types import SimpleNamespace

import pytest
import typer

from tests.stateful.checks.office import post
from zactor import Actor, ActorFailed, AskTimeout, Cron, Message, UserError, Workflow, on
from zactor.errors import ZactorError
from zactor.stateful.durable import cli, cli_parked
from zactor.stateful.durable.messages import GiveBack, ListAside, RemoveTimers
from zactor.stateful.durable.parked import ParkedMessage
from zactor.stateful.entities.client import key_batches
from zactor.stateful.erasing.outcomes import Erasure

pytestmark = pytest.mark.costly


class Arm(Message[None]):
    pass


class Ring(Message[None]):
    by: str


class RingAgain(Message[None]):
    pass


class Done(Message[None]):
    error: str = ""


class Bell(Actor, durable=True):
    def on_start(self) -> None:
        self.rung: list[str] = []
        self.every(10, Ring(by="declared"))
        self.ended = self.every(11, RingAgain())

    @on
    def arm(self, _message: Arm) -> None:
        self.cancel(self.ended)
        self.after(10, Ring(by="after"))
        self.every(10, Ring(by="every"))
        self.after(12, RingAgain())
        self.step(post, then=Done, retries=1, pause_s=13)

    @on
    def ring(self, message: Ring) -> None:
        self.rung.append(message.by)

    @on
    def ring_again(self, _message: RingAgain) -> None:
        self.rung.append("again")

    @on
    def done(self, _message: Done) -> None:
        self.rung.append("step")


class Bells(Bell, keyed=True):
    pass


class Job(Workflow):
    async def run(self, ring: Ring) -> None:
        for _ in range(21 if ring.by == "long" else 0):
            await self.sleep(0.001)


class Clock(Bell):
    def on_start(self) -> None:
        self.hands = (1, 2)
        self.every(Cron("0 9 * * *", "UTC"), Ring(by="cron"))


class StagedClient:
    def __init__(self, stage):
        self.stage = stage
        sharded = {"bells": True, "jobs": True, "copied": False}
        durable = ["bell", "bellboy", "clock", "off", "tills/0"]
        self.book = SimpleNamespace(sharded=sharded, durable=durable, nodes=durable, stopped=["off", "copied/0"])
        self.topology = SimpleNamespace(nodes={"jobs": SimpleNamespace(is_workflow=True)})

    def ref(self, name):
        if name in ("nobody", "tills"):
            raise UserError(f"no instance {name}")

    def names(self, node):
        return [f"{node}/0"]

    async def reach(self, _names):
        pass

    def answer_s(self, near_s):
        return near_s

    def _key_batches(self, node, prefix, after, _timeout_s):
        return key_batches(self.ask, node, prefix, after)

    async def ask(self, address, message, timeout_s=5):
        return self.stage.ask(address, message)

    async def erase(self, *entities, purge, timeout_s):
        return Erasure(self.stage.erase(*entities).erased, ("a backup",) if purge else ())

    async def purge_former_values(self, *entities, timeout_s):
        return Erasure(())


@pytest.fixture
def state(virtual, monkeypatch, capsysbinary, tmp_path):
    """Runs a command, compares its output or its error with a text, and returns the output."""
    for name, kind in {"bell": Bell, "clock": Clock, "bells": Bells, "jobs": Job}.items():
        virtual.add(name, kind, **({"shards": 2} if name.endswith("s") else {}))
    monkeypatch.setattr(cli, "run", lambda work, *_flags: asyncio.run(work(StagedClient(virtual))))
    monkeypatch.setattr("sys.stdin", io.StringIO())
    monkeypatch.setattr("zactor.stateful.entities.operating.PAGE_ROWS", 2)
    monkeypatch.chdir(tmp_path)
    command = typer.main.get_command(cli.app)

    def run(line: str, expected: str) -> bytes:
        try:
            command.main(line.split(), standalone_mode=False)
        except ZactorError as error:
            print(error)
        out, err = capsysbinary.readouterr()
        said = " ".join((err + out).decode(errors="replace").split())
        assert re.fullmatch(re.escape(expected).replace(r"\*", ".*"), said), said
        return out

    return run


def test_runs_are_counted_unless_a_flag_asks_for_keys_and_a_long_history_is_shortened(virtual, state):
    for key in ("a", "ab", "ac", "long"):
        virtual.ask(f"jobs:{key}", Ring(by=key))
    virtual.result("jobs:long")
    state("list jobs:", "RUNS STATUS LINE WAITS FOR EXAMPLE 4 done - - a")
    state("list jobs --status all", "a ab ac long")
    state("list jobs --after ab", "ac long")
    state("list jobs --limit 1 --json", '{"node":"jobs","key":"a"}')
    state("list jobs --status done --prefix a --after a", "ab ac")
    state("list jobs --status parked", "")
    state("list jobs --status odd", "--status is 'odd'; *")
    state("list bells", "")
    state("get jobs:long --exact", 'zactor: --exact has no effect *"left_out"*')
    assert b"left_out" not in state("get jobs:long --all", '{ "*') + state("get jobs:long --json", '{"*')
    state("timers jobs", "jobs is a workflow, so it has no timers; see what its runs wait for*")


def test_timers_are_shown_with_their_schedules(virtual, state):
    virtual.allow_failures(ConnectionError, "bells")
    state("timers bells", "zactor: no timer is stored")
    state("timers bells --remove Ring --yes", "zactor: bells has no timer with Ring. bells: 0 timers removed")
    virtual.ask("bells:a", Arm())
    state("timers bells:a", "ADDRESS MESSAGE DUE EVERY bells:a Ring *+00:00 10s *RingAgain *+00:00 -")
    state("timers clock", "ADDRESS MESSAGE DUE EVERY clock Ring *T09:00:00+00:00 0 9 *")
    state("timers clock --remove Rin --yes", "zactor: clock has no timer with Rin. Did you mean *")
    state("timers clock --remove X --yes", "* Its timers have: Ring. clock: 0 timers removed")
    state("timers bells --remove RingAgain --yes", "bells: 1 timer removed")
    assert b"RingAgain" not in state("get bells:a --json", '{"rung":[],*"$timers":*')
    state("get clock --json", '{"hands":[1,2],"$timers":[{"message":"Ring","due":*"zone":"UTC"}]}')
    state("get clock --json --exact", '{"hands":{"$tuple":[1,2]},*')


@pytest.mark.parametrize(("node", "addresses"), [("bell", ["bell"]), ("bells", ["bells:a", "bells:b", "bells:c"])])
def test_the_timers_of_the_code_are_listed_and_only_consent_removes_those_of_one_class(virtual, state, node, addresses):
    virtual.allow_failures(ConnectionError, "bell")
    virtual.allow_failures(ConnectionError, "bells")
    for address in addresses:
        virtual.ask(address, Arm())
    virtual.run(1)
    state(f"timers {node} --remove Ring", "*add --yes*")
    rows = map(json.loads, state(f"timers {node} --json", "*").splitlines())
    own = [("Ring", ""), ("Ring", "10s"), ("Ring", "10s"), ("RingAgain", "")]
    listed = sorted((row["address"], row["message"], row.get("every", "")) for row in rows)
    assert listed == [(address, *timer) for address in addresses for timer in own]

    said = state(
        f"timers {node} --remove Ring --yes --json", f"* {len(addresses)} of the timers, because `on_start` declares *"
    )
    virtual.run(15)

    assert json.loads(said)["removed"] == 2 * len(addresses)
    assert [virtual.actor(address).rung for address in addresses] == [["declared", "again", "step"]] * len(addresses)


@pytest.mark.parametrize(("kind", "address"), [(Bell, "bell"), (Bells, "bell:a")])
def test_a_removal_outlives_a_kill_and_never_takes_the_timer_of_a_step(simulated, kind, address):
    simulated.allow_failures(ConnectionError, "bell")
    simulated.add("bell", kind, **({"shards": 1} if kind is Bells else {}))
    simulated.ask(address, Arm())
    simulated.run(1)

    assert [simulated.ask(address, RemoveTimers(message=name)) for name in ("StepDue", "Ring")] == [0, 2]
    simulated.kill(address)
    simulated.run(17)

    assert sorted(simulated.actor(address).rung) == ["again", "declared", "step"]


def test_an_erasure_needs_consent_and_says_what_became_of_each_entity(virtual, state):
    virtual.allow_failures(ConnectionError, "bells")
    virtual.ask("bells:a", Arm())
    state("erase bells:a", "this erases bells:a; add --yes to confirm")
    state("erase bells:a bells:b --purge", "this erases 2 entities, and the recordings of all nodes; *")
    state("purge-former-values bells:a", "this erases the former values of bells:a, *")
    state("purge-former-values bells:a bells:b", "this erases the former values of 2 entities, *")
    state("purge-former-values bells:a bells:b --yes", "*a: former values purged bells:b: nothing is stored; purged")
    state("erase bells:a bells:b --yes", "bells:a: erased bells:b: nothing is stored")
    state("erase bells:a --purge --yes", "bells:a: nothing is stored; purged a purge does not reach: a backup")


def test_an_export_goes_through_files_and_pipes_but_not_through_a_terminal(virtual, state, monkeypatch):
    virtual.allow_failures(ConnectionError, "bells")
    monkeypatch.setattr("zactor.stateful.durable.export.PIECE_SIZE", 100)
    virtual.ask("bells:ä/", Arm())
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(state("save bell -", "the state of a durable *"))))
    state("restore bell - --yes", "bell: restored from standard input")
    state("save bell", "bell: saved * in bell.state")
    state("restore bell", "this replaces the state of bell; add --yes to confirm")
    for stream in (sys.stdin, sys.stdout):
        monkeypatch.setattr(stream, "isatty", lambda: True)
    state("save bell -", "the state is binary; *")
    state("restore bell -", "standard input is a terminal; *")
    state("save bells:ä/", "bells:ä/: saved * in bells.ä%2F.state")
    state("restore bell --yes", "bell: restored from bell.state")
    state(f"restore bells:{'x' * 188}", "cannot read the file *.state: *")
    state(f"restore bells:{'x' * 189}", "cannot name the file * too long for the name of a file; give a FILE argument")


def test_a_command_for_the_wrong_sort_of_node_says_what_to_write(state):
    state("get bells", "bells needs a key to select *")
    state("get bells#0", "bells#0 is only a part of bells: write bells:KEY instead")
    state("get copied/0", "copied/0 is only a part of copied: write copied instead")
    state("get copied", "copied is stopped; *")
    state("get off", "off is stopped; *")
    state("get plain", "plain is not durable * are: bells, jobs, copied, bell, bellboy, clock, off, tills/0")
    state("erase bell --yes", "bell is not an entity; *")
    state("recover bell", "bell has no shards to recover, * choose from: bells, jobs, copied")
    state("recover copied", "copied is stopped; *")
    state("adopt bells:a", "bells is a keyed or replicated node, *")
    state("adopt bell", "bell: goes on with the state that it has")


PARKED = {"bell:1": "bells:a", "bell:2": "clock", "bell:3": "bells:a:b", "bells#4": "bells:a", "tills/0:5": "bell"}
"""The targets of parked messages, by id."""


@pytest.mark.parametrize(
    ("address", "troubles", "given_back", "error"),
    [
        ("bells", (), "bells#4 bell:1 bell:3", ""),
        ("bells:a", (), "bells#4 bell:1", ""),
        ("tills", (), "tills/0:5", ""),
        ("jobs", (), "", ""),
        ("bell", (2,), "bell:1 bell:3 tills/0:5", "bell:2 stays parked: no"),
        ("bell", (2, 3), "bell:1 tills/0:5", "bell:2 stays parked: no; in all 2 stay parked"),
        (
            "clock",
            ("jobs#0",),
            "bell:2",
            "jobs does not answer, so any messages that it has parked were not retried: late",
        ),
        ("off", (), "", "off is stopped; start it first: zactor start off"),
        ("nobody", (), "", "no instance nobody"),
    ],
)
def test_a_retry_of_all_takes_the_messages_of_and_for_a_node(monkeypatch, capsys, address, troubles, given_back, error):
    def ask(place, message):
        if place in ("off", "plain", "bells", "bell#0", *troubles):
            raise AskTimeout("late")
        if isinstance(message, GiveBack) and message.number in troubles:
            raise ActorFailed("no")
        own = [name for name in PARKED if name[:-2] == place.removesuffix("#0")]
        listed = [ParkedMessage(name, 0, "Ring", "", PARKED[name], "") for name in own]
        return listed if isinstance(message, ListAside) else SimpleNamespace(shards=1)

    async def states(_client):
        rows = [{"node": name, "state": "ready", "set_aside": 1} for name in ("bell", "tills/0", "plain")]
        return [*rows, {"node": "jobs/0", "state": "hung"}, {"node": "off", "state": "stopped"}], None

    monkeypatch.setattr(cli_parked, "states", states)
    with pytest.raises(ZactorError, match=f"^{error}$") if error else contextlib.nullcontext():
        asyncio.run(cli_parked.retry_all(StagedClient(SimpleNamespace(ask=ask)), address, 1))
    out = capsys.readouterr().out
    assert (re.findall("(.*): given back", out), "nothing is parked" in out) == (given_back.split(), address == "jobs")


def test_a_wrong_id_of_a_parked_message_is_refused_before_any_ask():
    wrong = dict.fromkeys((":1", "bell:x", "bell:٣", f"bell:{10**18}"), "is not the id")
    for name, text in (wrong | {"bell#1": "such as bell:1$", "bells:1": "such as bells#1", "off:1": "stopped"}).items():
        with pytest.raises(UserError, match=text):
            asyncio.run(cli_parked.give_back(StagedClient(None), name, 1))
