"""A bug in a user's judge, invariant or model is named, and no seed passes unjudged."""

import itertools
import re
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from zactor.errors import UserError
from zactor.judges.history import History, Operation
from zactor.judges.judge import is_judge, judge_named, model_named
from zactor.sim import runner
from zactor.topology.read import load

HEAD = """\
import functools, sys
from collections.abc import Mapping, Sequence
from typing import Optional
from zactor import Actor, Workload
from zactor.judges import Operation, Verdict

def wrapped(function):
    return functools.wraps(function)(lambda *values: function(*values))

class Idle(Actor):
    def on_start(self):
        self.log.info("begun")

class User(Workload):
    async def run(self):
        while True:
            self.answered(self.invoke("read"))
            await self.sleep(0.1)
"""

Write = Callable[[str], str]


@pytest.fixture
def write(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Write]:
    """Write a user's file, and return the name of its `f`."""
    monkeypatch.setattr(sys, "path", [*sys.path])

    def write(source: str) -> str:
        (tmp_path / "users_rules.py").write_text(f"{HEAD}\n{source}\n")
        return f"{tmp_path}/users_rules.py:f"

    yield write
    sys.modules.pop("users_rules", None)


def simulate(name: str, part: str = "") -> runner.SeedResult:
    """Run a seed that has this name among its `judges`, or has another `part` of `sim`."""
    file = Path(name).with_name("rules.yaml")
    part = part or f"judges: ['{name}']"
    file.write_text(
        "name: rules\nnodes: {idle: {kind: ./users_rules.py:Idle}}\n"
        f"sim: {{workload: ./users_rules.py:User, for: 1s, clients: 2, {part}}}\n"
    )
    topology = load(file)
    runner.check(topology)
    return runner.run(topology, runner.plan_of(topology, 1))


def reads() -> list[Operation]:
    history = History(itertools.count().__next__)
    history.complete(history.invoke("ann", "read"), 7)
    return history.operations()


MANY = 'Verdict("violation", "many") if len(x) > 5 else None'


@pytest.mark.costly
@pytest.mark.parametrize(
    "source",
    [
        f"def f(x) -> Verdict | None: return {MANY}",
        f"def f(x) -> Optional[Verdict]: return {MANY}",
        f"def f(x: 'list[Unknown]') -> 'judges.Verdict': return {MANY}",
        f"V = Verdict\ndef f(x) -> 'V': return {MANY}",
        f"def f(x: Sequence[Operation]): return {MANY}",
        f"def f(x: list[dict]) -> Verdict: return {MANY}",
        f"def f(operations):\n x = operations\n return {MANY}",
        f"@wrapped\ndef f(x) -> Verdict: return {MANY}",
        f"def g(x, most) -> Verdict: return {MANY}\nf = functools.partial(g, most=5)",
        f"class f:\n def __call__(self, x) -> Verdict: return {MANY}",
    ],
)
def test_a_judge_gets_the_operations(write: Write, source: str) -> None:
    result = simulate(write(source))

    assert (result.verdict, result.because) == ("violation", "violation: many")


@pytest.mark.parametrize(
    "source",
    [
        "def f(actors): return None",
        "def f(nodes) -> str | None: return None",
        "def f(x) -> str | None: return None if x.get('idle') else 'gone'",
        "def f(x: Mapping[str, Actor]): return None",
        "f = lambda x: None if 'idle' in x else 'gone'",
        "def f(x):\n for name in x: x[name].status()",
        "class f:\n def __call__(self, x): [each for each in x.values()]",
        "class f:\n def hear(self, log): pass\n def __call__(self, _): pass",
    ],
)
def test_an_invariant_needs_no_annotations(write: Write, source: str) -> None:
    assert not is_judge(write(source), None)


def test_an_invariant_that_only_counts_the_actors_runs_with_a_warning(write: Write) -> None:
    with pytest.warns(UserWarning, match="may be a judge or an invariant.*It runs as an invariant"):
        result = simulate(write("def f(x) -> str | None: return 'some run' if len(x) else None"))

    assert (result.verdict, "some run" in result.because) == ("violation", True)


def test_a_judge_that_runs_as_an_invariant_is_warned_of_and_fails(write: Write) -> None:
    source = "def f(x): assert all(each.outcome == 'ok' for each in x[1:])"

    with pytest.warns(UserWarning, match="may be a judge"):
        result = simulate(write(source))

    assert (result.verdict, result.rule) == ("violation", "unexplained")
    assert re.search("the invariant .* raised (TypeError|KeyError)", result.because)  # Python 3.12 hashes slices


def test_an_invariant_that_returns_a_list_of_problems_reports_them(write: Write) -> None:
    result = simulate(write("def f(actors): return ['too few'] if actors else None"))

    assert (result.verdict, "returned ['too few']; expected a sentence" in result.because) == ("violation", True)


def test_an_invariant_that_looks_up_only_some_names_is_known(write: Write) -> None:
    source = "def f(x):\n for name in x:\n  if name.startswith('idle') and x[name]: return 'seen'"

    assert "seen" in simulate(write(source)).because


@pytest.mark.costly
@pytest.mark.parametrize(
    ("source", "said"),
    [
        (f"def f(x): return {MANY}", "may be a judge or an invariant"),
        ("def f(operations) -> str | None: pass", "takes operations as a judge does, and returns a text"),
        ("def f(x: Sequence) -> str | None: pass", "takes a sequence as a judge does, and returns a text"),
        ("def f(x: list[dict]): pass", "returned None; expected a Verdict"),
        ("def f(actors) -> Verdict: pass", "returns a Verdict as a judge does, and takes actors"),
        ("f = 3", "cannot be called"),
        ("async def f(x) -> Verdict: pass", r"users_rules.py:20: .* is async"),
        ("def f(x) -> Verdict: yield", r"users_rules.py:20: .* is a generator"),
        ("@wrapped\nasync def f(x) -> Verdict: pass", "returned a coroutine"),
        ("def f(x) -> Verdict: Verdict('violation', 'no return')", "returned None; expected a Verdict"),
        ("def f(operations): return True", "returned True; expected a Verdict"),
        ("def f(operations): return Verdict('bad', 'many')", "`word` is 'bad'"),
        ("def f(operations): return Verdict('violation', 'many', operations[0])", "expected a tuple of operations"),
        ("async def f(actors): pass", "is async"),
        ("class f:\n def __call__(self, actors): yield", "is a generator"),
        ("@wrapped\ndef f(actors): yield", "returned a generator"),
        ("def f(actors): return False", "returned False; expected a sentence"),
        ("def f(actors): return ''", "returned ''; expected a sentence"),
        ("class f:\n def __init__(self, limit): pass", "cannot be created: TypeError"),
        ("class f:\n def __call__(self, _): pass\n async def hear(self, log): pass", "`hear` of .* is async"),
        ("class f:\n def __call__(self, _): pass\n def see_files(self): pass", "invariant .* failed: TypeError"),
    ],
)
def test_a_bug_in_a_judge_or_an_invariant_is_named(write: Write, source: str, said: str) -> None:
    with pytest.raises(UserError, match=said):
        simulate(write(source))


@pytest.mark.costly
@pytest.mark.parametrize(
    ("source", "said"),
    [
        ("def f(x) -> Verdict: 1 / 0", "judge .* raised ZeroDivisionError .*users_rules.py:20"),
        ("def f(x) -> Verdict: sys.exit(0)", "judge .* raised SystemExit"),
        ("def f(actors): sys.exit(0)", "invariant .* raised SystemExit"),
        ("class f:\n def __call__(self, _): pass\n def hear(self, log): log.event", "raised AttributeError .*py:22"),
    ],
)
def test_an_exception_of_a_judge_or_an_invariant_fails_the_seed(write: Write, source: str, said: str) -> None:
    result = simulate(write(source))

    assert (result.verdict, result.rule) == ("violation", "unexplained")
    assert re.search(said, result.because)


@pytest.mark.parametrize(
    ("name", "said"),
    [("users_rules.py:f", "cannot list"), ("kv.once", "cannot list"), ("raft.agre", "Did you mean 'raft.agree'")],
)
def test_settles_refuses_what_it_would_never_call(write: Write, name: str, said: str) -> None:
    judge = write("def f(x) -> Verdict: pass")

    with pytest.raises(UserError, match=f"sim.settles: .*{said}"):
        simulate(judge, f"settles: ['{name}']")


def test_an_invariant_cannot_judge_a_history(write: Write) -> None:
    for name in (write("def f(actors): pass"), "raft.agree"):
        with pytest.raises(UserError, match="is an invariant"):
            judge_named(name)


def test_a_judge_that_may_return_none_says_ok_by_it_and_gets_a_copy(write: Write) -> None:
    operations = reads()

    verdict = judge_named(write("def f(x) -> Verdict | None: x.clear()"))(operations, None)

    assert (verdict.word, len(operations)) == ("ok", 1)


@pytest.mark.parametrize(
    ("part", "said"),
    [
        ("def step(self, state, call): return state, call.answered(state)", r"returned \(3, False\)"),
        ("def step(self, state, call): return call.answered(state)", "returned False .* expected a pair"),
        ("def step(self, state, call): yield", "`step` of .* is a generator"),
        ("async def partition(self, call): pass", "`partition` of .* is async"),
        ("@wrapped\n def partition(self, call): yield", "`partition` of f returned a generator"),
        ("reads = ['read']", "`reads` of .* expected a set"),
    ],
)
def test_a_bug_in_a_model_is_named(write: Write, part: str, said: str) -> None:
    name = write(f"from zactor.judges import Register\nclass f(Register):\n initial = 3\n {part}")

    with pytest.raises(UserError, match=said):
        judge_named("linearizable")(reads(), model_named(name, None))
