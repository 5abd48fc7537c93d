"""Chromium for the tests and benchmarks of the page."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from playwright.sync_api import Browser, Page, expect, sync_playwright

PROGRAM = os.environ.get("CHROMIUM") or shutil.which("chromium") or shutil.which("chromium-browser")
MISSING = "the page is tested in Chromium: apt-get install chromium, or name it with CHROMIUM=PATH"

TIMEOUT_MS = 120_000

FLAGS = [
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-gpu",
    "--disable-quic",
    "--disable-sync",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
]

PHONE = {"viewport": {"width": 390, "height": 844}, "has_touch": True, "is_mobile": True}


@contextmanager
def chromium() -> Iterator[Browser]:
    """Start the browser. No other event loop can run in this thread meanwhile."""
    assert PROGRAM, MISSING
    expect.set_options(timeout=TIMEOUT_MS)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=PROGRAM, args=FLAGS)
        try:
            yield browser
        finally:
            browser.close()


@contextmanager
def opened(browser: Browser, address: str, allowed_errors: str = "", **options: Any) -> Iterator[Page]:
    """Open a page. It must have no error without the text `allowed_errors`, and ask no other server.

    A file is opened without a network.
    """
    usual: Any = {"viewport": {"width": 1440, "height": 900}, "timezone_id": "UTC", "offline": address[:5] == "file:"}
    wrong: list[object] = []
    with browser.new_context(**usual | options) as context:
        page, allowed = context.new_page(), (address.partition("#")[0], "data:")
        page.set_default_timeout(TIMEOUT_MS)
        page.on("console", lambda said: wrong.append(said.text) if said.type == "error" else None)
        page.on("pageerror", lambda error: wrong.append(error.stack))
        page.on("request", lambda asked: None if asked.url.startswith(allowed) else wrong.append(asked.url))
        page.goto(address)
        assert not wrong, wrong
        page.wait_for_selector("body[aria-busy=false], #trouble:visible")
        yield page
        assert not [each for each in wrong if not allowed_errors or allowed_errors not in str(each)], wrong


def hits(page: Page) -> list[dict[str, Any]]:
    """Return the messages that the timeline has painted: text, count, and a point to click."""
    found: list[dict[str, Any]] = page.evaluate("""async () => {
        await new Promise(done => requestAnimationFrame(() => requestAnimationFrame(done)));
        return document.getElementById("timeline").picture.hits.filter(hit => hit.count).map(hit => {
            const [x1, y1, x2, y2] = hit.line ?? hit.box;
            return {text: hit.text, count: hit.count, at: {x: (x1 + 3 * x2) / 4, y: (y1 + 3 * y2) / 4}};
        });
    }""")
    return found


def picture(page: Page, folder: Path, name: str) -> None:
    """Keep a picture in a folder, or in the one that `ZACTOR_TEST_PICTURES` names."""
    page.screenshot(path=Path(os.environ.get("ZACTOR_TEST_PICTURES", folder)) / f"{name}.png", full_page=True)
