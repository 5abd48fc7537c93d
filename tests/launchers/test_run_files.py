"""A launcher writes the files of its run again when they were removed, but never the home with its lock."""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path

import pytest

from zactor.live.home.address_books import BOOK
from zactor.live.home.folders import REMOVED
from zactor.live.home.runfiles import RunFiles


@pytest.mark.parametrize("removed", [None, f"runs/1/{BOOK}", "runs/1", "runs", ""])
def test_removed_files_come_back_private_and_marked_unless_the_home_is_gone(tmp_path: Path, removed) -> None:
    home = tmp_path / "home"
    run = home / "runs" / "1"
    run.mkdir(parents=True)
    troubles: list[str] = []

    async def launch() -> None:
        files = RunFiles(run, troubles.append)
        files.write(BOOK, 1)
        files.write("run.json", 2)
        if removed is not None:
            (shutil.rmtree if (home / removed).is_dir() else Path.unlink)(home / removed)
        files.write("run.json", 3)
        files.write("run.json", 4)
        files.close()

    asyncio.run(launch())

    if removed == "":
        assert (home.exists(), len(troubles)) == (False, 1)
        return
    marker = {} if removed is None else {REMOVED: ""}
    assert {path.name: path.read_text() for path in run.iterdir()} == {BOOK: "1", "run.json": "4", **marker}
    assert ({path.stat().st_mode & 0o777 for path in run.iterdir()}, troubles) == ({0o600}, [])
