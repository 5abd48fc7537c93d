"""A file with probes does what its text says, and with a mutant switched on it does what the mutant says."""

from __future__ import annotations

import builtins
import itertools
import sys

import numpy
import pytest

from tests.mutate import choosing, probe
from tests.mutate.changes import Mutant, compile_with_probes
from tests.mutate.records import Fate, RecordedTest


@pytest.fixture(autouse=True)
def probes(monkeypatch):
    monkeypatch.setitem(sys.modules, probe.NAME, probe)
    monkeypatch.setattr(builtins, probe.NAME, probe, raising=False)
    monkeypatch.setattr(probe, "reached", bytearray(100), raising=False)
    monkeypatch.setattr(probe, "active", [0], raising=False)


def probed(text):
    """Return the names of a module, and its mutants by their numbers."""
    mutants = {}

    def number_of(mutant):
        mutants[len(mutants) + probe.FIRST_NUMBER] = mutant
        return max(mutants)

    names = {}
    exec(compile_with_probes(text, "shop.py", number_of), names)
    return names, mutants


CASES = {
    "'yes' if a else 'no'": ["'no'", "'yes'"],
    "[each for each in (a, b) if each]": ["[]", "[a, b]"],
    "not (a and b and c)": ["not (b and c)", "not (a and c)", "not (a and b)"],
    "not (a or b)": ["not b", "not a"],
    "(a or None) and b == 1": ["b == 1", "None", "a and b == 1", "a or None"],
    "a or None": ["None", "a"],
    "a or b or 5": ["b or 5", "a or 5", "a or b"],
    "a and b": ["b", "a"],
    "a < b": ["a <= b"],
    "a >= b": ["a > b"],
    "a <= b < c": ["a < b < c", "a <= b <= c"],
    "c > a > b": ["c >= a > b", "c > a >= b"],
}


@pytest.mark.parametrize("expression", CASES)
def test_each_mutant_acts_like_its_changed_text_and_is_reached_wherever_it_differs(expression):
    names, mutants = probed(f"def f(a, b, c):\n    return {expression}")

    for values in itertools.product((0, 1, 2), repeat=3):
        scope = dict(zip("abc", values, strict=True))
        probe.active[0], probe.reached[:] = 0, bytes(100)
        right = names["f"](*values)
        reached = bytes(probe.reached)
        assert right == eval(expression, scope)
        for number, changed in zip(mutants, CASES[expression], strict=True):
            probe.active[0] = number
            wrong = names["f"](*values)
            assert wrong == eval(changed, scope), (mutants[number], values)
            assert reached[number] or wrong == right


def test_a_boundary_is_reached_only_by_equal_values():
    names, (number,) = probed("def f(a, b):\n    return a < b")

    names["f"](1, 2)
    names["f"](2, 1)
    before = probe.reached[number]
    names["f"](2, 2)

    assert (before, probe.reached[number]) == (0, 1)


def test_a_chain_of_comparisons_stops_at_the_first_that_is_false():
    names, _ = probed("def f(a):\n    return 0 < a <= 2 // a")

    assert [names["f"](a) for a in (0, 1, 2)] == [False, True, False]


def test_an_object_needs_only_the_comparison_that_the_source_has():
    names, (number,) = probed("class Rank:\n    def __lt__(self, other): return True\ndef f(): return Rank() < Rank()")

    assert (names["f"](), probe.reached[number]) == (True, 1)
    probe.active[0] = number
    with pytest.raises(TypeError):
        names["f"]()


def test_the_boundary_of_arrays_moves_too():
    names, (number,) = probed("def f(a):\n    return (a < 2).tolist()")

    assert (names["f"](numpy.array([1, 2])), probe.reached[number]) == ([True, False], 1)
    probe.active[0] = number
    assert names["f"](numpy.array([1, 2])) == [True, True]


SCOPES = """
class Shop:
    low, high = 1, 3
    fits = low < 2 < high and (low or high)
    sizes = [size for size in (range(high) if low <= low < high else ()) if 0 < size < 2 or not size]
def words():
    yield 0 < (yield) < (yield) and (yield)
talk = words()
said = [next(talk), talk.send(1), talk.send(2), talk.send("end")]
result = Shop.fits, Shop.sizes, said, f"{1 < 2 = } {(lambda a=0 or 4: a)()}", 0 < (b := 2) < 3 and b
"""


def test_probes_change_nothing_in_classes_comprehensions_generators_and_formatted_strings():
    plain = {}
    exec(SCOPES, plain)

    assert probed(SCOPES)[0]["result"] == plain["result"]


MODULE = '''"""A shop."""
from __future__ import annotations
from typing import TYPE_CHECKING
if TYPE_CHECKING:
    import missing
class Shop:
    @property
    async def sell(self, count: missing.Count):
        assert count > 0
        while True:
            match count:
                case int() if (left := await self.stock()):
                    return left
            if self.is_open:
                pass
            elif self.is_open:
                pass
'''


def test_handlers_and_guards_have_mutants_and_assertions_have_none():
    names, mutants = probed(MODULE)

    assert names["__doc__"] == "A shop."
    assert [
        (each.function, each.line, each.repetition) for each in mutants.values() if each.change == "never true"
    ] == [
        ("Shop.sell", 12, 0),
        ("Shop.sell", 14, 0),
        ("Shop.sell", 16, 1),
    ]
    assert len({each.key for each in mutants.values()}) == len(mutants) == 6


def test_a_mutant_keeps_its_key_and_its_place_in_a_sample_when_lines_move():
    _, before = probed(MODULE)
    _, after = probed(MODULE.replace("class Shop", "\n\nclass Shop"))

    def keys(mutants, seed):
        return [each.key for each in choosing.sample(mutants, 3, seed).values()]

    assert keys(before, seed=1) == keys(after, seed=1) != keys(after, seed=2)


MUTANT = Mutant("nodes/raft/core.py", "vote", "term > 0", "never true", 0, 1, 1)


def recorded(number, name, cpu_s):
    return RecordedTest(number, name, name.partition("::")[0], cpu_s, cpu_s)


def test_cheap_tests_of_the_own_package_come_first_but_not_all_cases_of_one():
    cases = [recorded(number, f"tests/nodes/raft/test_a.py::test_seed[{number}]", 0.1) for number in (1, 2, 3)]
    other = recorded(4, "tests/nodes/raft/test_b.py::test_vote", 0.15)
    foreign = recorded(5, "tests/cli/test_c.py::test_up", 0.12)

    assert [each.id for each in choosing.cheapest_first(MUTANT, [foreign, other, *cases])] == [1, 4, 2, 3, 5]


def test_a_survivor_gets_its_new_tests_first_and_the_old_ones_with_the_time_that_is_left():
    tests = [recorded(number, f"tests/nodes/raft/test_{number}.py::test_it", number) for number in (1, 2, 3, 4)]
    fate = Fate(tried=frozenset({1}), cpu_s=1, newest_test=3)

    def planned(cpu_s_max):
        return [each.id for each in choosing.plan(MUTANT, tests, fate, cpu_s_max)]

    assert (planned(3), planned(5), planned(9)) == ([], [4, 2], [4, 2, 3])
