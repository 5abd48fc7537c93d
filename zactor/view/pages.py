"""The seam for the viewer's second page, which lists the runs of workflows."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping

import msgspec

from zactor.live.home.folders import Home
from zactor.seams import Seam

PageReader = Callable[[str, Mapping[str, str]], Awaitable[object]]
"""A function that answers a page's question, given with its parameters, by a value for JSON. Raises `ZactorError`."""


class ViewerPage(msgspec.Struct, frozen=True):
    """A page that a plugin adds to the viewer. The page sends each of its `questions` to `PAGE/QUESTION`."""

    document: Callable[[], bytes]
    questions: tuple[str, ...]
    new_reader: Callable[[Home], PageReader]


RUNS_PAGE: Seam[ViewerPage] = Seam("runs_page")


def runs_page() -> ViewerPage:
    """Return the page that lists the runs of workflows. Imports the platform, or raises `UserError` without it."""
    return RUNS_PAGE.get("the page of runs")
