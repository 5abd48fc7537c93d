"""The first six steps of the first book's tutorial: every line does what it shows, and each step leads to the next."""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path

import pytest

from tests.cli import forks
from tests.cli.transcript import Place
from tests.docs.pages import LADDER, Example, examples, links, page_of
from tests.docs.reader import Reader, edit, fits
from zactor.cli.commands.help import found
from zactor.cli.output.markdown import plain

pytestmark = pytest.mark.costly

SIMULATED = (page_of("first-simulation"), page_of("first-diagnosis"))

INCIDENTAL_NUMBER = re.compile(r"(?<![0-9])(?<!faults to )[0-9]++(?! (parcels|ok|seeds))[0-9a-f:.]*|\b[0-9a-f]{8}\b")
"""A number that any change of the simulator may move. The counts on which the text relies must stay as they are."""


@pytest.fixture
def place() -> Iterator[Place]:
    place = Place()
    yield place
    place.close()


def with_any_numbers(text: str) -> str:
    """Let the output in a block of commands have other times, ids and sizes."""
    lines = text.splitlines(keepends=True)
    return "".join(line if line[0] == "$" else INCIDENTAL_NUMBER.sub("...", line) for line in lines)


def blocks_of(page: Path) -> Iterator[Example]:
    for each in examples(page):
        is_simulated = page in SIMULATED and each.language == "console"
        yield each._replace(text=with_any_numbers(each.text)) if is_simulated else each


@pytest.mark.live
@pytest.mark.parametrize("page", LADDER[:-1], ids=lambda page: page.stem)
def test_every_line_of_a_step(page: Path, place: Place) -> None:
    """The last step simulates many runs, so only the test of the whole tutorial has it."""
    folder = place.base / "empty"
    folder.mkdir()
    for earlier in LADDER[: LADDER.index(page)]:
        for each in examples(earlier):
            edit(each, folder)

    Reader(folder, place.environment | {"FORKS": forks.address()}).follow(blocks_of(page))


@pytest.mark.live
@pytest.mark.extra
def test_every_line_of_all_steps_in_one_folder(place: Place) -> None:
    reader = Reader(place.folder, place.environment | {"FORKS": forks.address()})

    for page in LADDER:
        reader.follow(blocks_of(page))


def test_another_run_fits_a_page_but_another_outcome_does_not() -> None:
    shown = with_any_numbers("1.5 s: buyer3-40 has 2 parcels\n10 seeds: 10 ok\n")

    assert fits(shown, "12.25 s: buyer0-7 has 2 parcels\n10 seeds: 10 ok\n")
    assert not fits(shown, "1.5 s: buyer3-40 has 0 parcels\n10 seeds: 10 ok\n")
    assert not fits(shown, "1.5 s: buyer3-40 has 2 parcels\n10 seeds: 1 violation, 9 ok\n")


def test_help_lists_the_steps_in_order_and_each_one_leads_to_the_next() -> None:
    steps = [*LADDER, page_of("protocol-tutorial")]
    names = [page.stem for page in steps]

    assert sorted(LADDER) == sorted(LADDER[0].parent.iterdir())
    assert [name for name in re.findall(r"^- \[(.+?)\]", found("index"), re.MULTILINE) if name in names] == names
    for page, following in pairwise(steps):
        assert (page.parent / links(page)[-1]).resolve() == following
        assert found(page.stem).endswith(f"(`zactor help {following.stem}`).\n")


def test_the_drawing_of_turns_fits_a_terminal_of_80_columns() -> None:
    (drawing,) = (each.text.splitlines() for each in examples(page_of("first-topology")) if each.language == "text")
    shown = list(plain(found("first-topology").splitlines(), 80))

    assert all(f"    {line}".rstrip() in shown and len(line) <= 76 for line in drawing)
