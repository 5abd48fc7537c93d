"""Folders whose commands run as on another system."""

from __future__ import annotations

import shutil

import pytest

from tests.cli.transcript import Place
from tests.docs.pages import ROOT
from tests.system.pretence import pretend


@pytest.fixture
def place_on():
    """Makes a place for a system. Its folder has the examples, and its path is too long for a socket."""
    places = []

    def make(platform):
        place = Place(has_own_code=True)
        places.append(place)
        place.folder = place.folder / ("My Project " * 8).strip()
        shutil.copytree(ROOT / "configs", place.folder, ignore=shutil.ignore_patterns(".zactor"))
        place.environment |= pretend(platform, place.base / "site")
        return place

    yield make
    for place in places:
        place.close()


@pytest.fixture
def mac(place_on):
    return place_on("darwin")
