"""Programs that name a module by its old name get the module of today."""

from __future__ import annotations

import importlib

import pytest

from zactor.moved import MOVED


@pytest.mark.parametrize("name", MOVED)
def test_an_old_name_is_the_same_module(name: str) -> None:
    today = importlib.import_module(MOVED[name])
    assert importlib.import_module(name) is today
    assert today.__spec__ is not None
    assert today.__spec__.name == MOVED[name]
