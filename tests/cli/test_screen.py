"""Output for people: tables fit a terminal and lose no text, and amounts have units."""

from __future__ import annotations

import pytest

from nodes.balancer.workers import latency_text
from zactor.cli.common import table, with_units
from zactor.cli.output import terminal
from zactor.deploys.rollout.changes import _difference

HEAD = ("NODE", "STATE", "LAST ERROR")
ROWS = [("store/0", "gone", "the disk is full, and five restarts in a minute did not help"), ("store/1", "ready", "-")]


def test_a_table_that_fits_looks_as_in_a_pipe() -> None:
    assert list(terminal.fitted(HEAD, ROWS, 80)) == table(HEAD, ROWS)


@pytest.mark.parametrize("columns", [12, 20, 45, 46, 75])
def test_a_narrow_table_has_every_word(columns: int) -> None:
    lines = list(terminal.fitted(HEAD, ROWS, columns))

    assert max(map(len, lines)) <= columns
    assert set(" ".join(ROWS[0]).split()) <= set(" ".join(lines).split())


def test_amounts_have_units() -> None:
    fields = {"delay_ns": 105412404, "offset_ns": -1500, "free_bytes": 2048}

    assert with_units(fields) == {"delay": "105.4ms", "offset": "-1.5us", "free": "2KiB"}
    assert latency_text([0] * 20 + [1], 0.5) == "1.07s"


def test_dates_other_values_and_names_that_are_taken_get_no_unit() -> None:
    fields = {"at_ns": 18 * 10**17, "a_ns": None, "b_ns": float("inf"), "bytes": 5, "delay_ns": 1, "delay": "long"}

    assert with_units(fields) == fields


def test_a_change_at_the_end_of_a_long_value_is_shown() -> None:
    old, new = _difference("x" * 200 + "old", "x" * 200 + "new").split(" -> ")

    assert (old[-4:], new[-4:]) == ("xold", "xnew")
