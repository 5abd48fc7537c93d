"""Every promise of `tests/promises.toml` names tests that there are, and `.ci/run` runs at least one of them."""

from __future__ import annotations

import importlib
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

pytestmark = pytest.mark.costly

HERE = Path(__file__).parents[1]

NEEDS_ROOT = "Needs root."
WITH_ROOT = ("hosts/", "kubernetes/")
"""The folders whose tests make network namespaces or a cluster."""


class Promise(NamedTuple):
    text: str
    tests: list[tuple[str, str]]
    """Each file, with the name of a test, or with "" for all its tests."""


def promises() -> Iterator[Promise]:
    for subject in tomllib.loads((HERE / "promises.toml").read_text()).values():
        for text, tests in subject.items():
            parts = (test.partition("::") for test in tests)
            yield Promise(text, [(file, name) for file, _, name in parts])


def marks_of(thing: object) -> list[pytest.Mark]:
    found = getattr(thing, "pytestmark", [])
    return [getattr(each, "mark", each) for each in (found if isinstance(found, list) else [found])]


def is_left_out(mark: pytest.Mark) -> bool:
    return mark.name == "extra" and "but_every" not in mark.kwargs


def is_in_gate(thing: object) -> bool:
    """Return whether a module, a class or a function has a case that `.ci/run` runs."""
    marks = marks_of(thing)
    if any(map(is_left_out, marks)):
        return False
    for cases in (mark.args[1] for mark in marks if mark.name == "parametrize"):
        if all(any(map(is_left_out, getattr(case, "marks", ()))) for case in cases):
            return False
    if type(thing).__name__ == "function":
        return True
    return any(is_in_gate(getattr(thing, name)) for name in dir(thing) if name.startswith(("test_", "Test")))


def has_test_in_gate(file: str, name: str) -> bool:
    module = importlib.import_module(f"tests.{file.removesuffix('.py').replace('/', '.')}")
    if not name:
        return is_in_gate(module)
    return is_in_gate(module) and is_in_gate(getattr(module, name))


def test_each_promise_has_a_test_in_the_gate_unless_it_needs_root() -> None:
    found = list(promises())
    slow = []
    for promise in found:
        in_gate = [has_test_in_gate(*each) for each in promise.tests]  # raises for a test that is not there
        if promise.text.endswith(NEEDS_ROOT):
            assert promise.tests, promise.text
            assert all(file.startswith(WITH_ROOT) for file, _ in promise.tests), promise.text
        elif not any(in_gate):
            slow.append(promise.text)

    assert len(found) > 400
    assert slow == [], "give each of these a test without the mark `extra`"


def test_a_test_with_only_slow_cases_is_not_in_the_gate() -> None:
    slow = pytest.param(1, marks=pytest.mark.extra)

    def marked(*marks):
        def test(): ...

        test.pytestmark = list(marks)
        return test

    assert is_in_gate(marked(pytest.mark.extra(but_every=3), pytest.mark.parametrize("case", [slow, 2])))
    assert not is_in_gate(marked(pytest.mark.parametrize("case", [slow])))
    assert not is_in_gate(marked(pytest.mark.extra))
    assert not is_in_gate(type("TestSlow", (), {"test_it": marked(pytest.mark.extra)}))
