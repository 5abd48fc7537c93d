"""The tests of `compatibility/tensors_of_0_5.py`, with a stand-in for torch."""

import sys

import pytest

from tests.stateful.durable import numpy_torch

with pytest.MonkeyPatch.context() as patch:
    patch.setitem(sys.modules, "torch", numpy_torch)
    from tests.compatibility.tensors_of_0_5 import *  # noqa: F403

del test_an_optimizer_of_the_class_trains_the_parameter_of_each_object  # noqa: F821 - it needs real gradients

pytestmark = pytest.mark.costly


@pytest.fixture(autouse=True)
def _each_shape(monkeypatch):
    """Run in one shape only, since all shapes share the loans."""
    monkeypatch.setitem(sys.modules, "torch", numpy_torch)
