"""Keys stay text, on one line, and the errors of entities tell an HTTP caller their cause and no other key."""

from __future__ import annotations

import pytest

from nodes.gateway.errors import error_of
from tests.stateful.entities.carts import Add, Cart
from zactor import ActorFailed
from zactor.cli.common import table
from zactor.errors import Corrupt


def test_a_key_with_a_line_break_forges_no_row_of_a_table():
    assert table(["PATH", "ID"], [["a:two\nlines", "1"]]) == ["PATH          ID", "a:two\\nlines  1"]


def test_the_first_line_of_a_failure_has_its_cause_and_so_has_the_answer_of_a_gateway(virtual):
    virtual.add("big", Cart, shards=1)
    with pytest.raises(ActorFailed, match=r"^big:two\\nlines: TooLarge: Cart.items has") as caught:
        virtual.ask("big:two\nlines", Add(item="x" * 70_000))
    assert "larger than its limit" in str(error_of(caught.value, {}))


def test_damage_is_no_fault_of_an_http_caller():
    error = error_of(Corrupt("the keys from 'ada' to 'bob'"), {})
    assert (error.status, error.name, "ada" in str(error), "ada" in error.cause) == (500, "Corrupt", False, True)
