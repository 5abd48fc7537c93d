"""`zactor sim` fails on what is unexplained, and one key asks for less."""

from __future__ import annotations

import json
from itertools import count

import pytest

from zactor.cli.main import run as zactor
from zactor.topology.plugins import registry

pytestmark = pytest.mark.costly

SOURCE = """
import json
from collections import defaultdict
from time import monotonic  # a simulation replaces this variable

from zactor import Actor, Failure, Refused, Ref, Secret, Workload, method
from zactor.judges import about

CACHE = defaultdict(list)
SERIALS = []
CONSTANT = {"a": [float("nan")]}


class Touchy:
    def __eq__(self, other):
        raise AssertionError("compared")

    def __getattr__(self, name):
        raise AttributeError(name) if name.startswith("__") else AssertionError("read")


TOUCHY = Touchy()


class Parser(Actor):
    bug: str = ""
    count: int = 0
    totals = [0]

    @method
    def parse(self) -> None:
        self.count += 1
        if self.count == 5 and self.bug == "json":
            json.loads("")
        if self.count == 5 and self.bug == "key":
            {}["term"]
        if self.count == 5 and self.bug == "wrapped":
            raise RuntimeError("gave up") from Refused()
        if self.count == 5 and self.bug == "secret":
            raise LookupError(f"no account for {Secret('sesame' * 2).reveal()}")
        if self.count == 5 and self.bug == "letter":
            self.tell(Ref("nobody"), Parser.ping())
        if self.bug == "variables":
            CACHE["a"].append(1)
            Parser.totals[0] += 1
            TOUCHY.__dict__["calls"] = self.count

    @method
    def write(self) -> None:
        if self.bug == "refuses":
            raise Refused("no")

    @method
    async def ping(self) -> None:
        await self.sleep(0.01)
        if self.bug == "refuses" or self.count == 1:
            raise Refused("not now")

    @method
    def late(self) -> None:
        if self.bug == "late":
            raise OverflowError("a client has joined late")


class Other(Actor):
    pass


class User(Workload):
    parser: Ref[Parser]

    async def run(self) -> None:
        while True:
            for function in ("parse", "write"):
                operation = self.invoke(function)
                try:
                    self.answered(operation, await self.ask(self.parser, getattr(Parser, function)()))
                except Failure as failure:
                    self.unknown(operation, failure)
            self.tell(self.parser, Parser.ping())
            SERIALS.append(self.number)  # no fault ends a client, so clients may share a variable
            if self.number and self.now_ns() - self.began_ns < 1e8 and self.is_alone:
                self.tell(self.parser, Parser.late())
            await self.sleep(0.2)

    def on_start(self) -> None:
        super().on_start()
        self.began_ns = self.now_ns()
        self.is_alone = self._cell.kernel.world.sim.knobs.is_instant  # true only in the short runs of a seed


class Writer(Workload):
    parser: Ref[Parser]

    async def run(self) -> None:
        while True:
            operation = self.invoke("write", 1)
            try:
                self.answered(operation, await self.ask(self.parser, Parser.write()))
            except Failure as failure:
                self.unknown(operation, failure)
            await self.sleep(0.2)


class Checker(User):
    def check(self, answer):
        self.bad_answer(f"{answer} is wrong")


def misspelt(actors):
    return "found" if actors.get("prser") or "parser/child" in actors or ("parser" in actors) is None else None


@about(Other)
def of_others(actors):
    return None


def asserting(actors):
    assert not any(each._cell.kernel.world.sim.knobs.is_instant for each in actors.values()), "in a short run"
"""

FAULTS = "{at: 2s, do: slow, between: [parser, '*'], by: 20ms, for: 3s}, {at: 6s, do: pause, node: parser, for: 1s}"
FAULTS += ", {at: 9s, do: kill, node: parser}"

_numbers = count()


@pytest.fixture
def sim(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    module = f"parsing_{next(_numbers)}"
    (tmp_path / f"{module}.py").write_text(SOURCE)

    def run(*words, bug="", keys="", faults=FAULTS, workload="User"):
        nemesis = f"nemesis: [{faults}]" if faults else ""
        (tmp_path / "t.yaml").write_text(
            f"name: t\nnodes: {{parser: {{kind: ./{module}.py:Parser, settings: {{bug: '{bug}'}}}}}}\n"
            f"sim: {{workload: ./{module}.py:{workload}, {keys.replace('FILE', f'./{module}.py')}}}\n{nemesis}\n"
        )
        code = zactor(["sim", *(words or ("t.yaml", "--seed", "1")), "--record", "off"])
        return code, *capsys.readouterr()

    return run


def rows(sim, *words, **named):
    code, out, _ = sim("t.yaml", "--json", *(words or ("--seed", "1")), **named)
    return code, [json.loads(line) for line in out.splitlines()]


def test_a_correct_trial_has_no_report(sim):
    code, out, errors = sim(keys="judges: [FILE:asserting]")

    assert (code, errors) == (0, "")
    assert out.startswith("seed 1    ok        ")
    assert len(out.splitlines()) == 1


def test_a_reported_kind_is_printed_once_and_the_last_line_has_the_count(sim):
    code, out, _ = sim("t.yaml", "--seeds", "1..3", bug="letter", keys="unexplained: report")

    assert code == 0
    assert out.count(" ok, 1 unexplained ") == 3
    assert out.count("became a dead letter") == 1
    assert out.splitlines()[-1].startswith("1 unexplained, in 3 of 3 seeds")


def test_json_has_the_troubles_and_the_seed_keeps_its_hash_with_and_without_allow(sim):
    _, [reported] = rows(sim, bug="letter", keys="unexplained: report")
    _, [allowed] = rows(sim, bug="letter", keys="allow: [ping]")

    [trouble] = reported.pop("unexplained")
    assert (trouble["sort"], trouble["actor"], trouble["allow"][0]) == ("dead_letter", "nobody", "ping")
    assert allowed.pop("unexplained") == []
    assert reported == allowed
    assert reported["verdict"] == "ok"
    assert "expectations" not in reported


def test_the_bundle_of_an_exception_ends_there_shrinks_and_knows_the_fix(sim, tmp_path):
    sim(bug="json")
    [bundle] = tmp_path.glob(".zactor/t/sim/*.json")
    assert json.loads(bundle.read_text())["zactor_bundle"] == 5

    code, out, errors = sim(str(bundle), "--shrink", "--story", bug="json")

    assert code == 3
    assert "unexplained: parser raised JSONDecodeError at " in out
    assert "in parser, after parse() from @client-" in out
    assert "still happens" in errors
    assert json.loads(bundle.read_text())["plan"]["faults"] == []
    bundle.write_text(bundle.read_text().replace("bug: 'json'", "bug: ''"))
    assert sim(str(bundle))[0] == 0


@pytest.mark.parametrize("other", [{"version": "0.8.0"}, {"zactor_bundle": 4}], ids=str)
def test_a_bundle_of_another_release_that_passes_does_not_say_that_its_failure_is_gone(sim, tmp_path, other):
    sim(bug="json")
    [bundle] = tmp_path.glob(".zactor/t/sim/*.json")
    bundle.write_text(json.dumps(json.loads(bundle.read_text()) | other))
    assert sim(str(bundle))[0] == 3
    bundle.write_text(bundle.read_text().replace("bug: 'json'", "bug: ''"))

    code, _, errors = sim(str(bundle))

    assert (code, "it is not known whether" in errors, "no longer" in errors) == (1, True, False)


@pytest.mark.parametrize(
    ("bug", "keys", "rule"),
    [
        ("json", "", "unexplained"),
        ("json", "strict: false, unexplained: report", "unexplained"),
        ("letter", "", "unexplained"),
        ("letter", "unexplained: report", ""),
        ("key", "allow: [KeyError]", ""),
        ("key", "allow: [IndexError]", "unexplained"),
        ("key", "allow: [Parser.parse()]", ""),
        ("wrapped", "", ""),
    ],
)
def test_each_trouble_fails_and_no_key_spares_an_exception(sim, bug, keys, rule):
    code, [row] = rows(sim, bug=bug, keys=keys)

    assert (code, row["rule"]) == (3 if rule else 0, rule)


def test_a_wrong_value_of_the_key_is_refused(sim):
    code, _, errors = sim(keys="unexplained: true")

    assert code == 2
    assert "sim.unexplained: expected report or fail, found true" in errors


def test_an_entry_that_has_allowed_nothing_is_named_with_a_suggestion(sim):
    _, _, errors = sim(bug="json", keys="allow: [JSONDecodeEror]")

    assert sim(keys="allow: [JSONDecodeError]")[0] == 0
    assert "sim.allow: 'JSONDecodeEror' has allowed nothing. Did you mean 'JSONDecodeError'?" in errors


@pytest.mark.parametrize(("keys", "fails"), [("unexplained: report", False), ("", True)])
def test_the_last_seed_bears_what_no_seed_has_met(sim, keys, fails):
    found, (first, last) = rows(sim, "--seeds", "1..2", keys=f"judges: [linearizable], {keys}", workload="Writer")

    assert (found == 3, first["unexplained"]) == (fails, [])
    assert [each["allow"] for each in last["unexplained"]] == [["read"]]


def test_a_function_that_is_never_answered_fails(sim):
    code, out, _ = sim(bug="refuses", keys="allow: [ping]")

    assert (code, "no write was answered" in out) == (3, True)


def test_a_function_may_be_allowed_to_have_no_answer(sim):
    code, _, errors = sim(bug="refuses", keys="allow: [write, ping], judges: [FILE:asserting]")

    assert (code, errors) == (0, "")


@pytest.mark.parametrize(
    ("fault", "expected"),
    [
        ("{at: 30s, do: kill, node: parser}", "raise `for`"),
        ("{at: 5s, do: rot, node: parser}", "`damage`"),
        ("{at: 15s, do: kill, node: parser, writing: true}", "waited for a sync"),
        ("{at: 15s, do: fail_sync, node: parser}", "no sync came"),
        ("{at: 3s, do: refuse, between: [parser, '*'], for: 1s, messages: [Typo]}", "no such message came"),
        ("{at: 3s, do: cut, between: ['@client-77', parser]}", "there is no client"),
    ],
)
def test_a_written_fault_that_has_not_happened_is_reported(sim, fault, expected):
    code, out, _ = sim(faults=f"{FAULTS}, {fault}")

    assert code == 3
    assert any(
        line.startswith(("  unchecked: ", "  unexplained: ")) and expected in line for line in out.splitlines()
    ), out


def test_late_faults_can_be_allowed_by_themselves(sim):
    faults = f"{FAULTS}, {{at: 30s, do: kill, node: parser}}"

    assert sim(faults=faults)[0] == 3
    assert sim(faults=faults, keys="allow: [late_faults]")[0] == 0


def test_an_invariant_that_has_not_seen_its_class_is_reported(sim):
    _, out, _ = sim(keys="settles: [FILE:of_others]")

    assert ":of_others has seen no Other" in out


def test_a_name_that_an_invariant_never_finds_is_reported_unless_it_may_be_that_of_a_child(sim):
    _, [row] = rows(sim, keys="judges: [FILE:misspelt]")

    [trouble] = row["unexplained"]
    assert (trouble["allow"], trouble["detail"]) == (["prser"], "`actors` never has that name. Did you mean 'parser'?")


def test_handlers_that_always_raise_are_listed_also_if_that_is_allowed(sim):
    code, out, _ = sim(bug="refuses", keys="allow: [write, ping]")

    *_, head, first, second = out.splitlines()
    assert (code, head) == (0, "handlers that always raised an exception: 2")
    assert (first.split()[-1], second.split()[-1]) == ("Parser.write", "Parser.ping")


def test_a_revealed_secret_is_masked(sim, tmp_path):
    _, out, _ = sim(bug="secret")

    [bundle] = tmp_path.glob(".zactor/t/sim/*.json")
    assert "no account for ***" in out
    assert "sesamesesame" not in bundle.read_text()


def test_a_shipped_invariant_declares_its_class():
    undeclared = [
        name
        for name, path in registry.invariants().items()
        if not hasattr(registry.load(path, None), "__zactor_about__")
    ]

    assert undeclared == []


def test_an_assert_of_an_invariant_counts_in_a_short_run(sim, tmp_path):
    found, [row] = rows(sim, keys="judges: [FILE:asserting]", faults="")

    [trouble] = row["unexplained"]
    assert (found, trouble["allow"][0], trouble["detail"]) == (3, "AssertionError", "in a short run")
    assert trouble["short_run"] > 0
    [bundle] = tmp_path.glob(".zactor/t/sim/*.json")
    assert sim(str(bundle))[0] == 3


def test_an_exception_of_a_short_run_fails_the_seed_and_has_a_bundle(sim, tmp_path):
    code, [row] = rows(sim, bug="late", faults="")

    [trouble] = row["unexplained"]
    assert (code, trouble["short_run"] > 0) == (3, True)
    [bundle] = tmp_path.glob(".zactor/t/sim/*.json")
    assert sim(str(bundle))[0] == 3
    assert rows(sim, bug="late", keys="allow: [OverflowError]", faults="")[0] == 0


def test_a_variable_that_a_node_changes_and_that_outlives_a_kill_is_a_trouble(sim, tmp_path):
    code, [row] = rows(sim, bug="variables", keys="allow: [totals]")

    assert (code, [each["allow"][0] for each in row["unexplained"]]) == (3, ["CACHE", "TOUCHY"])
    [bundle] = tmp_path.glob(".zactor/t/sim/*.json")
    assert sim(str(bundle))[0] == 3
    code, _, errors = sim(bug="variables", keys="allow: [totals, CACHE, TOUCHY]")
    assert (code, "has allowed nothing" in errors) == (0, False)


def test_a_variable_is_no_trouble_in_a_run_without_a_kill(sim):
    assert (
        sim(bug="variables", faults=FAULTS.replace("do: kill, node: parser", "do: cut, between: [parser, '*']"))[0] == 0
    )


def test_a_trial_without_any_judge_gets_a_notice(sim):
    assert "the trial has no `judges`" in sim()[2]
    assert "the trial has no `judges`" not in sim(workload="Checker")[2]
