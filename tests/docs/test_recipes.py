"""Each recipe is run: by `test_examples.py` or `test_sessions.py`. The saga is also cancelled here."""

from __future__ import annotations

import asyncio
import importlib
import sys
from contextlib import suppress

import pytest

from tests.docs.pages import anchors, examples, page_of
from zactor import Refused

PAGE = page_of("recipes")


def test_each_recipe_has_a_test_or_a_session():
    run = {each.section for each in examples(PAGE) if each.is_test or each.language == "console"}

    assert run == set(anchors(PAGE)) - {"recipes"}


@pytest.fixture
def saga(tmp_path, monkeypatch):
    (example,) = [each for each in examples(PAGE) if each.section == "a-saga"]
    (tmp_path / "saga_recipe.py").write_text(example.text)
    monkeypatch.syspath_prepend(tmp_path)
    yield importlib.import_module("saga_recipe")
    del sys.modules["saga_recipe"]


def slowly(function, seconds):
    async def stand_in(reference):
        await asyncio.sleep(seconds)
        await function(reference)

    return stand_in


@pytest.mark.parametrize(
    ("hotel", "cancel_s", "left"),
    [
        ("hotel", 5, set()),
        ("hotel", 15, set()),
        ("hotel", 25, {"1 flight", "1 hotel"}),
        ("full hotel", 21, set()),  # while it undoes
    ],
)
def test_a_saga_that_is_cancelled_books_both_or_neither(saga, virtual, hotel, cancel_s, left):
    virtual.stand_ins[saga.book] = slowly(saga.book, 10)
    virtual.stand_ins[saga.unbook] = slowly(saga.unbook, 2)
    virtual.add("trips", saga.Trip, shards=1)
    virtual.start("trips:1", saga.Plan(parts=["flight", hotel]))

    virtual.run(cancel_s)
    virtual.cancel("trips:1")
    with suppress(Refused):
        virtual.result("trips:1")
    virtual.run(60)

    assert saga.booked == left
    assert virtual.status("trips:1").ended_ns > 0
