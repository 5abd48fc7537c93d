"""The kernel's README shows the states of a link, and the way of a message, as they are."""

from __future__ import annotations

import pytest

from tests.kernel.pages import README, drawn


@pytest.mark.live
def test_what_the_readme_shows_is_what_the_code_does() -> None:
    text = README.read_text()
    assert drawn(text) == text, "python -m tests.kernel.pages writes it again"
