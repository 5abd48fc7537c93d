"""The page "Plugins": a reader who has only this page gets from `zactor new` to an installed kind."""

from __future__ import annotations

import shutil
from itertools import takewhile

import pytest

from tests.cli.transcript import Place
from tests.docs.pages import Example, examples, page_of
from tests.docs.reader import Reader, edit

pytestmark = pytest.mark.extra

BLOCKS = list(examples(page_of("plugins")))


def blocks_of(section: str) -> list[Example]:
    """The blocks of the section whose anchor begins like this."""
    found = [each for each in BLOCKS if each.section.startswith(section)]
    assert found
    return found


@pytest.fixture
def place():
    place = Place()
    yield place
    place.close()


@pytest.mark.live
def test_its_files_fit_the_new_project_and_its_kinds_are_found_when_it_is_installed(place):
    """`tests/project/test_installing.py` follows the whole page, with real wheels."""
    assert place.command("zactor new word-count").code == 0
    project = place.folder / "word-count"
    for each in BLOCKS:
        edit(each, project)
    installed = place.folder / "installed"
    record = installed / "word_count-0.1.0.dist-info"
    record.mkdir(parents=True)
    shutil.copy(project / "word_count.py", installed)
    (record / "METADATA").write_text("Name: word-count\nVersion: 0.1.0\n")
    (announced,) = [each.text for each in BLOCKS if each.language == "toml"]
    assert announced.rstrip() in (project / "pyproject.toml").read_text()
    (record / "entry_points.txt").write_text("[zactor.nodes]\nword_count = word_count:KINDS\n")
    environment = {**place.environment, "PYTHONPATH": str(installed)}

    Reader(project, environment).follow(blocks_of("an-installed-package"))


@pytest.mark.live
def test_every_line_before_the_wheel(place):
    Reader(place.folder, place.environment).follow(takewhile(lambda each: each.section != "build-a-wheel", BLOCKS))


@pytest.mark.live
def test_a_short_name_of_a_package_that_is_not_installed_gives_the_error_that_it_shows(place):
    Reader(place.folder, place.environment).follow(blocks_of("common-pitfall"))
