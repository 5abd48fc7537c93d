"""The kernel's README shows the states of a link as they are, and the path of a message stays short."""

from __future__ import annotations

import re

import pytest

from tests.kernel.pages import README, drawn
from tests.kernel.ways import ZACTOR, stations, table, way

pytestmark = pytest.mark.costly


def test_what_the_readme_shows_is_what_the_code_does() -> None:
    text = README.read_text()
    assert drawn(text) == text, "python -m tests.kernel.pages writes it again"


def words_in(*files: str) -> set[str]:
    paths = [ZACTOR.parent / file if file.startswith("nodes/") else ZACTOR / file for file in files]
    return {word for path in paths for word in re.findall(r"\w+", path.read_text())}


@pytest.mark.platform
def test_the_reading_order_names_files_and_functions_that_exist() -> None:
    order = (ZACTOR / "README.md").read_text().partition("## Reading order")[2].partition("\n## ")[0]
    items = re.findall(r"^\d+\. `([\w/]+\.py)`: (.*(?:\n {3,}.*)*)", order, re.MULTILINE)
    everywhere = words_in(*(file for file, _ in items))
    missing = []
    for file, text in items:
        here = words_in(file, *re.findall(r"`([\w/]+\.py)`", text))
        missing += [f"{file}: {name}" for name in re.findall(r"`([a-z_]+)`", text) if name not in here]
        for name in re.findall(r"`(_?[A-Z][\w.]*)`", text):  # a class, or its method, may be in another item's file
            missing += [f"{file}: {name}" for part in name.split(".") if part not in everywhere]

    assert len(items) > 20
    assert missing == []


@pytest.mark.live
@pytest.mark.parametrize(("is_ask", "changes_max"), [(False, 18), (True, 48)])
def test_a_reader_can_follow_a_message_through_the_files(is_ask: bool, changes_max: int) -> None:
    calls = way(is_ask=is_ask)

    assert len(stations(calls)) - 1 <= changes_max, table(calls)
