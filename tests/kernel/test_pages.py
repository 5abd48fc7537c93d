"""The kernel's README shows the states of a link as they are, and the path of a message stays short."""

from __future__ import annotations

import pytest

from tests.kernel.pages import README, drawn
from tests.kernel.ways import stations, table, way


def test_what_the_readme_shows_is_what_the_code_does() -> None:
    text = README.read_text()
    assert drawn(text) == text, "python -m tests.kernel.pages writes it again"


@pytest.mark.live
@pytest.mark.parametrize(("is_ask", "changes_max"), [(False, 18), (True, 48)])
def test_a_reader_can_follow_a_message_through_the_files(is_ask: bool, changes_max: int) -> None:
    calls = way(is_ask=is_ask)

    assert len(stations(calls)) - 1 <= changes_max, table(calls)
