"""The last step of the first book's tutorial: every line does what it shows, with whatever seed finds the bug today."""

from __future__ import annotations

import re

import pytest

from tests.cli.transcript import Place
from tests.docs.pages import examples, page_of
from tests.docs.reader import Reader, edit

PAGE = page_of("protocol-tutorial")


@pytest.fixture
def place():
    place = Place()
    yield place
    place.close()


def with_any_numbers(text: str, seed: str) -> str:
    """Put a seed into the commands of a block, and let each number of the output be another one."""
    lines = re.sub(r"(seed[ -])3\b", rf"\g<1>{seed}", text).splitlines()
    return "".join(f"{line if line[0] == '$' else re.sub(r'[0-9][0-9a-f:.]*', '...', line)}\n" for line in lines)


def test_its_last_topology_is_right(place):
    for each in examples(PAGE):
        edit(each, place.folder)

    assert "ok, 7 nodes" in place.command("zactor check").out


@pytest.mark.live
@pytest.mark.extra
def test_every_line(place):
    reader = Reader(place.folder, place.environment)
    seed = ""
    for each in examples(PAGE):
        if each.language == "console" and each.section in ("let-the-simulator-try", "find-the-cause-in-the-logs"):
            seed = (
                seed
                or re.search(r"seed (\d+) +violation.* \d\d+ faults", reader.type("", "zactor sim --seeds 1..10", []))[
                    1
                ]
            )
            reader.follow([each._replace(text=with_any_numbers(each.text, seed))])
        else:
            reader.follow([each])
