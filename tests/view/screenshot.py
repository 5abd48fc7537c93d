"""Makes the README's picture of the page: `python -m tests.view.screenshot`. It shows the tour with a slow disk."""

from __future__ import annotations

import shutil

from tests.cli.transcript import Place, forking
from tests.docs.pages import DOCS, ROOT
from tests.view.browser import chromium, opened
from zactor.topology.read import load

TOUR = "configs/tour.yaml"

WINDOW = {"width": 1440, "height": 900}


def main() -> None:
    place = Place()
    try:
        shutil.copytree(ROOT / "configs", place.folder / "configs", ignore=shutil.ignore_patterns(".zactor"))
        said(place, f"zactor up -d {TOUR}")
        said(place, "zactor fault slow store/1 --disk --by 80ms")
        for _ in range(4):  # the first requests also open sessions
            said(place, load(ROOT / TOUR).try_[0])
        said(place, f"zactor down && zactor view {TOUR} --html page.html")
        with chromium() as browser, opened(browser, (place.folder / "page.html").as_uri(), viewport=WINDOW) as page:
            page.locator("#request-list a", has_text="Publish").first.click()
            page.click("#messages")
            page.wait_for_selector("#waterfall")
            page.screenshot(path=DOCS / "drawings/page.png")
    finally:
        place.close()
    print(DOCS / "drawings/page.png")


def said(place: Place, line: str) -> str:
    done = place.shell(forking(line))
    assert done.code == 0, (line, done.err)
    return done.out


if __name__ == "__main__":
    main()
