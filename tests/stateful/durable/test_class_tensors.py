"""The tests of `class_tensor_cases.py`, with a stand-in for torch."""

import sys

import pytest

from tests.stateful.durable import numpy_torch
from zactor.stateful.durable.tensor_parts import parts_of

with pytest.MonkeyPatch.context() as patch:
    patch.setitem(sys.modules, "torch", numpy_torch)
    from tests.stateful.durable.class_tensor_cases import *  # noqa: F403

del test_an_optimizer_of_the_class_trains_the_parameter_of_each_object  # noqa: F821 - it needs real gradients

pytestmark = pytest.mark.costly


@pytest.fixture(autouse=True)
def _each_shape(monkeypatch):
    """Run in one shape only, since all shapes share the loans."""
    monkeypatch.setitem(sys.modules, "torch", numpy_torch)


def test_only_a_known_layout_with_plain_values_has_parts(monkeypatch):
    assert [parts_of(each) for each in (5, numpy_torch.ones(2).clone(layout="torch.jagged"))] == [None, None]
    monkeypatch.setattr(numpy_torch.Tensor, "is_quantized", True)
    assert parts_of(numpy_torch.ones(2)) is None
