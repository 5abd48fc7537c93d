"""A mutant is called found if a test notices it, and only then: also with odd tests, and after a change."""

from __future__ import annotations

import pytest

from tests.mutate.shop import PRICES, TEST_PRICES, Shop, needs_sandbox

pytestmark = [pytest.mark.extra, pytest.mark.linux, needs_sandbox]

IMPORT = "from shop.prices import *\n"
ONE_MUTANT = "def is_many(count):\n    return count >= 10\n"
WEAK = IMPORT + "def test_ten(): is_many(10)\n"
STRONG = IMPORT + "def test_ten(): assert is_many(10)\n"


@pytest.fixture
def shop(tmp_path, capsys):
    return Shop(tmp_path / "shop", capsys)


def verdicts(shop, source, tests, *words):
    shop.write({"shop/prices.py": source, "tests/test_prices.py": tests})
    return shop.mutate(*words)[1]


SPOILED = """\
seen = []
def test_costly():
    is_many(10)
    sum(range(3_000_000))
    assert not seen
def test_cheap(): seen.append(is_many(10))
"""
FLAKY = """\
from pathlib import Path
def test_fails_in_its_second_run():
    is_many(10)
    with open("runs", "a") as file:
        file.write("x")
    assert Path("runs").read_text() != "xx"
"""


@pytest.mark.parametrize("tests", [SPOILED, FLAKY], ids=["order", "chance"])
def test_a_test_that_fails_for_another_reason_finds_nothing(shop, tests):
    assert "0 found, 1 survived" in verdicts(shop, ONE_MUTANT, IMPORT + tests)


def test_a_test_finds_a_mutant_in_a_result_that_an_earlier_test_has_cached(shop):
    source = "import functools\n@functools.cache\n" + ONE_MUTANT

    assert "1 found" in verdicts(shop, source, WEAK + "def test_cached(): assert is_many(10)\n")


def test_the_mutants_of_a_module_that_a_test_imports_are_found(shop):
    tests = "def test_limits():\n    from shop.prices import A, B\n    assert A and B\n"

    assert "2 mutants: 2 found" in verdicts(shop, "A = 1 <= 1\nB = 2 <= 2\n", tests)


def test_a_mutant_that_hangs_in_an_import_is_found(shop):
    source = "import time\nLEFT = 0\nwhile LEFT:\n    time.time()\n"

    assert "2 mutants: 1 found" in verdicts(shop, source, IMPORT + "def test_left(): assert not LEFT\n")


def test_a_mutant_that_kills_its_worker_is_found_and_the_run_goes_on(shop):
    source = "import os\ndef stop(is_own):\n    if is_own:\n        os.kill(os.getppid(), 9)\n" + ONE_MUTANT
    tests = STRONG + "def test_stop(): stop(False)\ndef test_nothing(): pass\n"

    assert "3 mutants: 2 found" in verdicts(shop, source, tests)


def test_a_second_run_without_a_change_runs_no_test(shop):
    tests = STRONG + "def test_count():\n    with open('__pycache__/runs', 'a') as file: file.write('x')\n"
    first = verdicts(shop, ONE_MUTANT, tests)

    assert shop.mutate() == (0, first)
    assert (shop.project.copy / "__pycache__/runs").read_text() == "x"


def test_a_mutant_survives_once_its_test_is_weakened(shop):
    assert "1 found" in verdicts(shop, ONE_MUTANT, STRONG)
    assert "0 found, 1 survived" in verdicts(shop, ONE_MUTANT, WEAK)


def test_a_change_beside_a_condition_changes_its_verdict_both_ways(shop):
    guarded = ONE_MUTANT.replace("count >= 10", "max(count >= 10, count == 10)")

    assert "1 found" in verdicts(shop, ONE_MUTANT, STRONG)
    assert "1 survived" in verdicts(shop, guarded, STRONG)
    assert "1 found" in verdicts(shop, ONE_MUTANT, STRONG)


def test_the_old_tests_reach_a_condition_that_is_edited_and_one_that_comes_back(shop):
    edited = ONE_MUTANT.replace("count >= 10", "10 <= count")

    assert "1 survived" in verdicts(shop, ONE_MUTANT, WEAK)
    assert "1 survived" in verdicts(shop, edited, WEAK)
    assert "1 found" in verdicts(shop, edited, STRONG)
    assert "1 found" in verdicts(shop, ONE_MUTANT, STRONG)


def test_the_output_says_how_to_run_the_tests_that_came_near_no_new_condition(shop):
    verdicts(shop, PRICES + "def is_many(count): return True\n", STRONG)

    first = verdicts(shop, PRICES + ONE_MUTANT, STRONG)
    second = shop.mutate("--again", "--tests", "tests/test_prices.py")[1]

    assert "1 test files have not run since" in first
    assert "--again --tests FILE" in first
    assert "1 found" in second
    assert "have not run" not in second


def test_an_old_test_file_that_cannot_be_imported_any_more_is_named(shop):
    verdicts(shop, PRICES, TEST_PRICES, "--coverage")

    output = verdicts(shop, PRICES + "del price\n", TEST_PRICES)

    assert "cannot be imported; `bin/test` says why: tests/test_prices.py" in output
