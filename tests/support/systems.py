"""Which tests run off Linux. The tools that start and watch real processes fork and read /proc, but for `system/`."""

from __future__ import annotations

from pathlib import Path

import pytest

TESTS = Path(__file__).parents[1]

LINUX_FOLDERS = ("bench", "cli", "compatibility", "docs", "hosts", "kubernetes", "launchers", "live")

NOTICE = f"these tests need Linux, and are left out: {', '.join(LINUX_FOLDERS)}, and those marked `live` or `linux`"


def is_linux_folder(path: Path) -> bool:
    return path.parent == TESTS and path.name in LINUX_FOLDERS


def needs_linux(item: pytest.Item) -> bool:
    if item.get_closest_marker("linux"):
        return True
    return item.get_closest_marker("live") is not None and item.path.parent != TESTS / "system"
