"""The fixture `shape`: a test that uses it runs without `copies`, with one, with three, and keyed.

`bin/test` runs all cases without `copies`, and a third of the others.
"""

from __future__ import annotations

import pytest

from tests.stateful.durable.harness import Doer, Ground
from tests.stateful.durable.shapes import JOURNAL, SHAPES, Shape
from zactor.sim.virtual import VirtualWorld


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "shape" in metafunc.fixturenames:
        shapes = getattr(metafunc.function, "shapes", SHAPES)
        marks = [pytest.mark.extra] if getattr(metafunc.function, "is_slow", False) else []
        cases = [pytest.param(each, id=each.name, marks=[] if each == JOURNAL else marks) for each in shapes]
        metafunc.parametrize("shape", cases, indirect=True)


@pytest.fixture
def shape(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Shape:
    """The shape of all durable nodes on each `Ground` of the test."""
    monkeypatch.setattr(Ground, "shape", request.param)
    return Ground.shape


@pytest.fixture
def ground(shape: Shape) -> Ground:
    return Ground()


@pytest.fixture
def pair(shape: Shape) -> Ground:
    """A ground with a second durable actor, `b`, in the process `q`."""
    return Ground(q={"b": Doer})


@pytest.fixture
def error_ns(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The error of all wall clocks."""
    true, error_ns = VirtualWorld.wall_ns, [0]
    monkeypatch.setattr(VirtualWorld, "wall_ns", lambda world: true(world) + error_ns[0])
    return error_ns
