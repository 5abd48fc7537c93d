"""Builds the manual as a site, by Sphinx with MyST and the theme Furo. `bin/site` calls this.

The pages are plain Markdown, which is also read in the repository and by `zactor help`. So nothing of Sphinx stands in
them. This file copies them into a temporary folder, and adds the navigation that their lists of contents describe. A
link to a file that is no page leads to a download of that file.
"""

from __future__ import annotations

import argparse
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.docs.pages import DOCS, ROOT, links, main_path
from zactor.version import VERSION

README = ROOT / "README.md"
SOURCE = ROOT / "zactor/README.md"
BOOKS = (DOCS / "framework/index.md", DOCS / "durable-applications/index.md")

MARKER = ".zactor-site"
"""A file by which a later build knows that it may replace the folder."""

SETTINGS = f"""\
project = "zactor"
release = html_title = "zactor {VERSION}"
extensions = ["myst_parser"]
html_theme = "furo"
html_copy_source = html_show_copyright = html_show_sphinx = html_use_index = False
myst_heading_anchors = 6
myst_heading_slug_func = "zactor.cli.output.markdown.slug"
highlight_language = "text"


def setup(app):
    from pygments.lexers import TextLexer

    app.add_lexer("mermaid", TextLexer)  # to draw such a diagram, a page would load a script from the network
"""


def main() -> int:
    """Build the site. A warning of Sphinx fails the build."""
    parser = argparse.ArgumentParser(prog="bin/site", description="Builds the manual as a site.")
    parser.add_argument("folder", nargs="?", type=Path, default=ROOT / "site", help="where to write it")
    site = parser.parse_args().folder.resolve()
    if site.exists() and not (site / MARKER).exists() and (site.is_file() or any(site.iterdir())):
        parser.error(f"{site} is neither empty nor an earlier site; name another folder")
    with tempfile.TemporaryDirectory() as folder:
        sources = Path(folder) / "sources"
        built = Path(folder) / "built"
        stage(sources)
        options = ["--quiet", "--fail-on-warning", "--keep-going", "--doctree-dir", f"{folder}/trees"]
        if code := subprocess.call([sys.executable, "-m", "sphinx", *options, sources, built]):
            return code
        (built / MARKER).touch()
        shutil.rmtree(site, ignore_errors=True)
        shutil.move(built, site)
    print(site / "index.html")
    return 0


def stage(sources: Path) -> None:
    """Copy the README as the first page, and all that it leads to, and write the navigation and the settings."""
    pages = _reached_from(README)
    contents = _contents(pages)
    for page in pages:
        text = _with_site_links(page) + contents.get(page, "")
        staged = sources / _place_of(page)
        staged.parent.mkdir(parents=True, exist_ok=True)
        staged.write_text(text)
        for file in _targets(page):
            if file.is_file() and file.suffix != ".md":
                (sources / _place_of(file)).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(file, sources / _place_of(file))
    (sources / "conf.py").write_text(SETTINGS)


def _place_of(file: Path) -> Path:
    return Path("index.md") if file == README else file.relative_to(ROOT)


def _targets(page: Path) -> list[Path]:
    names = (target.partition("#")[0] for target in links(page))
    return [(page.parent / name).resolve() for name in names if name]


def _reached_from(first: Path) -> list[Path]:
    found = [first]
    for page in found:  # the list grows during the loop
        found += [each for each in dict.fromkeys(_targets(page)) if each.suffix == ".md" and each not in found]
    return found


def _with_site_links(page: Path) -> str:
    """Return a page in which a link to the README leads to the first page, and a link to a folder is plain text."""

    def change(found: re.Match[str]) -> str:
        name, sign, anchor = found[2].partition("#")
        target = (page.parent / name).resolve()
        if not name or "://" in name:
            return found[0]
        if target == README:
            return f"[{found[1]}]({os.path.relpath(ROOT / 'index.md', page.parent)}{sign}{anchor})"
        return found[1] if target.is_dir() else found[0]

    return re.sub(r"\[([^\[\]]*)\]\(([^)\s]+)\)", change, page.read_text())


def _contents(pages: list[Path]) -> dict[Path, str]:
    """Return the hidden tables of contents that some pages get. Each page stands in exactly one of them."""
    left = [page for page in pages if page != README]

    def table(wanted: list[Path], caption: str = "") -> str:
        taken = [page for page in dict.fromkeys(wanted) if page in left]
        for page in taken:
            left.remove(page)
        lines = [f":caption: {caption}"] if caption else []
        lines += [":hidden:", "", *(f"/{_place_of(page).with_suffix('')}" for page in taken)]
        return "\n```{toctree}\n" + "\n".join(lines) + "\n```\n" if taken else ""

    first = table([DOCS / "index.md"])
    for title, group in main_path().items():
        first += table(group, title)
    # After the main path, the index may point into a book. Such a page keeps its position in that book.
    shared = [page for page in _targets(DOCS / "index.md") if not any(book.parent in page.parents for book in BOOKS)]
    first += table(list(BOOKS), "Further topics") + table(shared, "General reference")
    contents = {book: table([page for page in _targets(book) if _belongs_to(page, book)]) for book in BOOKS}
    contents[DOCS / "api.md"] = table(_targets(DOCS / "api.md"))
    contents[SOURCE] = table([page for page in left if page.is_relative_to(SOURCE.parent) and page != SOURCE])
    return contents | {README: first + table(list(left), "The project")}


def _belongs_to(page: Path, book: Path) -> bool:
    return page.is_relative_to(book.parent) or page.is_relative_to(ROOT / "nodes")


if __name__ == "__main__":
    sys.exit(main())
