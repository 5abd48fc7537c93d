"""Makes the README's picture of the page: `python -m tests.view.screenshot`. It runs the tour's `try` lines for it."""

from __future__ import annotations

import json
import shutil
from datetime import UTC, datetime

from tests.cli.transcript import Place, forking
from tests.docs.pages import DOCS, ROOT
from tests.view.browser import chromium, hits, opened
from zactor.topology.read import load

TOUR = "configs/tour.yaml"

WINDOW = {"width": 1600, "height": 1500}

MARGIN_S = 0.3
"""The time that is shown before the first request, and after the election."""


def main() -> None:
    place = Place()
    try:
        shutil.copytree(ROOT / "configs", place.folder / "configs", ignore=shutil.ignore_patterns(".zactor"))
        for line in (f"zactor up -d {TOUR}", *load(ROOT / TOUR).try_):
            said(place, line)
        since, until = logged(place, "published", -MARGIN_S), logged(place, "became_leader", MARGIN_S)
        said(place, f"zactor down && zactor view {TOUR} --html page.html --since {since} --until {until}")
        with chromium() as browser, opened(browser, (place.folder / "page.html").as_uri(), viewport=WINDOW) as page:
            hits(page)
            page.screenshot(path=DOCS / "drawings/page.png")
    finally:
        place.close()
    print(DOCS / "drawings/page.png")


def said(place: Place, line: str) -> str:
    done = place.shell(forking(line))
    assert done.code == 0, (line, done.err)
    return done.out


def logged(place: Place, event: str, later_s: float) -> str:
    """The time of day so long after the last event of this name."""
    last = json.loads(said(place, f"zactor logs --event {event} --json").splitlines()[-1])
    return datetime.fromtimestamp(last["at_ns"] / 1e9 + later_s, UTC).time().isoformat("milliseconds")


if __name__ == "__main__":
    main()
