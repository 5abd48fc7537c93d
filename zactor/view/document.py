"""Assembles the viewer's page as a single HTML document, with styles and modules inline, and optionally a run's
data.
"""

from __future__ import annotations

import base64
import gzip
import json
import secrets
from collections.abc import Iterator
from pathlib import Path

from zactor.view.parts import Parts

FILES = Path(__file__).with_name("page")


def document(parts: Parts | None = None, *, has_runs: bool = False) -> Iterator[bytes]:
    """Yield the page's HTML. With `parts`, the data is embedded and the page may make no request at all."""
    page = page_with_head(
        FILES / "index.html",
        "main.js",
        [FILES / "style.css", FILES / "map.css"],
        "'self'" if parts is None else "'none'",
    )
    if has_runs:
        page = page.replace('aria-label="Pages" hidden', 'aria-label="Pages"')
    before, _, after = page.partition("<!-- parts -->")
    yield before.encode()
    if parts is not None:
        for name in parts.names():  # in Base64, no text of a user is ever read as markup
            packed = base64.b64encode(gzip.compress(b"".join(parts.get(name)), 3))
            yield b'<script type="application/gzip" id="part-%b">%b</script>\n' % (name.encode(), packed)
    yield after.encode()


def page_with_head(file: Path, module: str, styles: list[Path], asks: str) -> str:
    """Return an HTML file with styles, modules and a content security policy in its head.

    The page starts `module`, and can import the modules beside `file` and those of the viewer. `asks` is the
    policy's `connect-src`: the servers that the page may ask.
    """
    nonce = secrets.token_hex(16)
    style = "".join(path.read_text("utf-8") for path in styles)
    policy = f"default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; img-src data:; "
    modules = sorted({*FILES.glob("*.js"), *file.parent.glob("*.js")})
    imports = json.dumps({"imports": {path.name: _address(path) for path in modules}})
    head = (
        f'<meta http-equiv="Content-Security-Policy" content="{policy}connect-src {asks}; base-uri \'none\'">\n'
        f'<style nonce="{nonce}">{style}</style>\n'
        f'<script type="importmap" nonce="{nonce}">{imports}</script>\n'
        f'<script type="module" nonce="{nonce}">import "{module}";</script>'
    )
    return file.read_text("utf-8").replace("<!-- head -->", head)


def _address(module: Path) -> str:
    """Return a module as a `data:` URL. Such a module has no folder, so its imports are changed to use the import
    map.
    """
    text = module.read_text("utf-8").replace('from "./', 'from "') + f"//# sourceURL={module.name}\n"
    return f"data:text/javascript;base64,{base64.b64encode(text.encode()).decode()}"
