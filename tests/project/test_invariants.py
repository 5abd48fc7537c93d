"""The rules that classes state are really checked by our tests, can fail them, and are called by nothing else."""

from __future__ import annotations

import ast
import asyncio
import cProfile
import functools
import re
from collections.abc import Iterator

import pytest

from tests.support import invariants
from tests.support.invariants import METHOD, BrokenInvariant, checking
from tests.support.mutants import ROOT
from zactor import Actor, Message, on
from zactor.live.monitoring.watchdog import LoopWatchdog
from zactor.sim.virtual import Virtual


class Ledger:
    """Stands for a class of the product."""

    __module__ = "nodes.ledger"

    def __init__(self) -> None:
        self.balance = 0
        self.rows: list[int] = []
        self.checks = 0

    def assert_invariants(self) -> None:
        self.checks += 1
        assert self.balance >= 0, "no balance is negative"

    async def overdraw(self) -> None:
        self.balance = -1
        await asyncio.sleep(0)
        self.balance = 0


class Add(Message[int]):
    amount: int


class Bank(Actor):
    def on_start(self) -> None:
        self.ledgers = {"main": [Ledger()]}

    @on
    def add(self, message: Add) -> int:
        self.ledgers["main"][0].balance += message.amount
        return self.ledgers["main"][0].balance

    def assert_invariants(self) -> None:
        raise AssertionError("this method belongs to a user")


def ledger_after(amounts: list[int], rows: int = 0) -> Ledger:
    virtual = Virtual()
    kernel = virtual.add("main")
    kernel.life.spawn(Bank, "bank")
    virtual.start()
    virtual.run()
    ledger = kernel.cells["bank"].actor.ledgers["main"][0]
    ledger.rows = [0] * rows
    outside = virtual.outside("main")
    for amount in amounts:
        virtual.result(outside.ask(outside.to("bank"), Add(amount=amount)))
    return ledger


def test_a_rule_that_is_broken_for_one_turn_is_named_and_the_run_goes_on_unchanged() -> None:
    text = "a fault of zactor: Ledger has broken its rule: no balance is negative"
    with pytest.raises(BrokenInvariant, match=text), checking("all"):
        ledger = ledger_after([-1, 3])

    assert ledger.balance == 2


def test_an_object_that_a_loop_serves_is_checked_at_each_await() -> None:
    with pytest.raises(BrokenInvariant, match="no balance is negative"), checking("all"):
        asyncio.run(Ledger().overdraw())


def test_the_loop_of_a_watchdog_does_not_check_the_process_that_it_watches() -> None:
    """That loop runs in another thread, and exactly while the process is in the middle of a turn."""
    world = Ledger()
    world.kernel = None

    async def watch() -> None:
        asyncio.get_running_loop().call_later(60, LoopWatchdog(world, "").close)
        await asyncio.sleep(0)

    with checking("all"):
        asyncio.run(watch())

    assert world.checks == 0


def test_a_harness_has_its_objects_checked() -> None:
    ledger = Ledger()
    ledger.balance = -1

    with pytest.raises(BrokenInvariant), checking():
        invariants.after_turn([ledger])
    with pytest.raises(BrokenInvariant):
        invariants.check(ledger)


def test_each_of_our_tests_has_checks_and_a_method_of_a_user_is_not_called() -> None:
    assert ledger_after([1, 2]).checks > 0


@pytest.mark.no_invariants
def test_a_test_that_breaks_zactor_on_purpose_can_go_without_checks() -> None:
    assert ledger_after([-1]).checks == 0


def test_no_check_adds_to_the_calls_that_a_test_counts() -> None:
    with checking("all"), cProfile.Profile():
        ledger = ledger_after([1, 2])

    assert ledger.checks == 0


def test_checks_are_thinned_by_the_size_of_the_state_and_alike_in_each_run() -> None:
    def checks(rows: int) -> int:
        with checking():
            return ledger_after([1] * 200, rows).checks

    assert checks(20_000) < checks(0) == checks(0) < 200


def test_a_class_that_a_mark_names_must_be_met() -> None:
    with (
        pytest.raises(AssertionError, match=r"nothing has called .*\['Vault'\]"),
        checking("some", ["Ledger", "Vault"]),
    ):
        ledger_after([1])


@functools.cache
def sources() -> list[str]:
    texts = (path.read_text() for folder in ("zactor", "nodes") for path in (ROOT / folder).rglob("*.py"))
    return [text for text in texts if METHOD in text]


def stated() -> Iterator[tuple[str, str]]:
    """Yield the name of each class that has rules, and the text of their method."""
    for text in sources():
        for method in re.finditer(rf"^    (def {METHOD}\(.*\n(?:\n|        .*\n)+)", text, re.MULTILINE):
            yield re.findall(r"^class (\w+)", text[: method.start()], re.MULTILINE)[-1], method[1]


def test_each_class_with_rules_is_named_by_a_test_that_meets_it() -> None:
    tests = "".join(path.read_text() for path in (ROOT / "tests").rglob("test_*.py"))
    named = re.findall(r"\w+", " ".join(re.findall(r"mark\.invariants_of\(([^)]*)\)", tests)))

    assert {name for name, _ in stated()} == set(named)


def test_each_rule_has_a_sentence() -> None:
    for name, method in stated():
        assert all(each.msg for each in ast.walk(ast.parse(method)) if isinstance(each, ast.Assert)), name


def test_the_product_never_calls_its_rules() -> None:
    assert not [line for text in sources() for line in text.splitlines() if f".{METHOD}(" in line]
