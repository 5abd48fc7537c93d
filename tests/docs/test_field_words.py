"""Somebody who knows the field's word for a thing, and not ours, finds the page about that thing."""

from __future__ import annotations

import pytest

from zactor.cli.commands import help as manual

pytestmark = pytest.mark.costly

OPENING_LINES = 6
"""The heading and the first sentences of a page or a section."""


@pytest.mark.parametrize(
    ("word", "page", "ours"),
    [
        ("rollback", "new-code", "`zactor up --back`"),
        ("backup", "backup", "`zactor save`"),
        ("directory", "operating", "*folder*"),
        ("poison message", "durable", "*parks*"),
        ("cluster id", "state", "*origin*"),
        ("checker", "judges", "*judge*"),
        ("backpressure", "limits", "`Overloaded`"),
    ],
)
def test_help_finds_the_page_for_a_word_of_the_field(word: str, page: str, ours: str) -> None:
    """The site's search finds the same page, since the word is in its text."""
    heading, *body = manual.found(word).splitlines()

    assert "\n".join(body).strip().partition("\n\nSee also")[0] in manual.pages()[page]
    assert word in " ".join([heading, *body[:OPENING_LINES]]).lower()
    assert ours in "\n".join(body)


@pytest.mark.parametrize("page", ["pools", "streams", "topics"])
def test_a_page_on_a_way_to_send_opens_with_its_backpressure(page: str) -> None:
    opening, _, _ = manual.pages()[page].partition("\n## ")

    assert "backpressure" in opening
