"""The page "Plugins": a reader who has only this page gets from `zactor new` to an installed kind."""

from __future__ import annotations

from itertools import takewhile

import pytest

from tests.cli.transcript import Place
from tests.docs.pages import examples, page_of
from tests.docs.reader import Reader, edit

pytestmark = pytest.mark.extra

BLOCKS = list(examples(page_of("plugins")))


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
    record = project / "word_count-0.1.0.dist-info"
    record.mkdir()
    (record / "METADATA").write_text("Name: word-count\nVersion: 0.1.0\n")
    (announced,) = [each.text for each in BLOCKS if each.language == "toml"]
    assert announced.rstrip() in (project / "pyproject.toml").read_text()
    (record / "entry_points.txt").write_text("[zactor.nodes]\nword_count = word_count:KINDS\n")
    (project / "installed.yaml").rename(place.folder / "installed.yaml")
    environment = {**place.environment, "PYTHONPATH": str(project)}

    Reader(place.folder, environment).follow([BLOCKS[-1]])


@pytest.mark.live
def test_every_line_before_the_wheel(place):
    Reader(place.folder, place.environment).follow(takewhile(lambda each: each.section != "build-a-wheel", BLOCKS))
