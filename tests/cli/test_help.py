"""`help` on a terminal: a long page goes to a pager. What it finds is in `transcripts/help.txt`."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tests.cli.terminal import Terminal

pytestmark = [pytest.mark.live, pytest.mark.costly]


def test_a_page_that_is_longer_than_the_window_goes_to_a_pager(terminal: Callable[[str], Terminal]) -> None:
    there = terminal("env PAGER='head -1; echo paged;' TERM=xterm zactor help actors")

    assert "Settings" not in there.until(lambda shown: "paged" in shown)


@pytest.mark.extra
def test_a_short_section_does_not(terminal: Callable[[str], Terminal]) -> None:
    there = terminal("env PAGER='echo paged;' TERM=xterm zactor help turn")

    assert "paged" not in there.until(lambda shown: "their turn" in " ".join(shown.split()))
