"""`bin/site` builds the manual without a warning, and a browser reads and searches it from files alone."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest
from playwright.sync_api import sync_playwright

from tests.docs.pages import DOCS, PAGES, ROOT, main_path
from tests.docs.site import stage

pytestmark = pytest.mark.costly

CHROMIUM = shutil.which("chromium")


def test_each_page_and_each_readme_of_a_system_stands_once_in_the_navigation(tmp_path: Path) -> None:
    stage(tmp_path)

    lines = [line for page in tmp_path.rglob("*.md") for line in page.read_text().splitlines()]
    systems = [each for each in ROOT.glob("nodes/*/README.md") if each.parent.name != "entities"]
    for page in (*PAGES, *systems, ROOT / "zactor/docs/api/zactor.md"):
        assert lines.count(f"/{page.relative_to(ROOT).with_suffix('')}") == 1, page


def test_the_navigation_opens_with_the_main_path(tmp_path: Path) -> None:
    stage(tmp_path)

    lines = (tmp_path / "index.md").read_text().splitlines()
    listed = [ROOT / f"{line[1:]}.md" for line in lines if line.startswith("/")]
    wanted = [DOCS / "index.md", *(page for group in main_path().values() for page in group)]
    assert len(wanted) > 20
    assert listed[: len(wanted)] == wanted


@pytest.mark.extra
@pytest.mark.skipif(CHROMIUM is None, reason="apt-get install chromium")
def test_the_site_is_read_and_searched_on_a_phone_without_a_network(tmp_path: Path) -> None:
    site = tmp_path / "site"
    subprocess.run([ROOT / "bin/site", site], check=True, capture_output=True)
    requested: list[str] = []

    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=CHROMIUM)
        page = browser.new_context(viewport={"width": 375, "height": 700}, offline=True).new_page()
        page.on("request", lambda request: requested.append(request.url))
        for name in ("index", "zactor/docs/framework/reference/topologies", "zactor/docs/api/zactor"):
            page.goto((site / f"{name}.html").as_uri())
            assert page.evaluate("document.documentElement.scrollWidth") <= 375, name
        page.goto(f"{(site / 'search.html').as_uri()}?q=grandmaster")
        page.locator("#search-results a", has_text="PTP").first.click()
        assert page.url.partition("#")[0].partition("?")[0].endswith(".html")
        browser.close()

    assert [url for url in requested if not url.startswith(("file:", "data:"))] == []
