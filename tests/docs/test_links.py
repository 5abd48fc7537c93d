"""Each page is in an index, and links lead somewhere, also those to a section."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.docs.pages import DOCS, PAGES, ROOT, anchors, links

TRACKED = subprocess.run(["git", "ls-files", "*.md"], cwd=ROOT, capture_output=True, text=True).stdout.split()
TEXTS = sorted({*PAGES, *(ROOT / name for name in TRACKED if (ROOT / name).exists())})


def test_the_readme_links_the_index_and_some_index_every_page() -> None:
    index = DOCS / "index.md"

    assert index in {ROOT / target for target in links(ROOT / "README.md")}
    listed = {(each.parent / target).resolve() for each in DOCS.rglob("index.md") for target in links(each)}
    assert listed >= {*PAGES} - {index}


@pytest.mark.parametrize("page", TEXTS, ids=lambda page: str(page.relative_to(ROOT)))
def test_every_link_leads_somewhere(page: Path) -> None:
    for target in links(page):
        name, _, anchor = target.partition("#")
        file = (page.parent / name).resolve() if name else page
        assert file.exists(), target
        assert not anchor or anchor in anchors(file), target
