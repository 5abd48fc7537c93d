"""`zactor fs mount` in `bench files`, with the very cases of the peers. It is a worker.

Run as `python -m tests.bench.files.mounted TOPOLOGY FOLDER [FLAG...]`, in a mount namespace of its own.
"""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
from pathlib import Path

from tests.bench.files.in_place import InPlaceCases
from tests.bench.files.trees import TreeCases
from tests.bench.peers.filesystems import Cases, Mounted, wait_for_mount
from tests.bench.running import ZACTOR
from tests.bench.worker import serve


def main() -> None:
    """Mount, measure, and unmount."""
    _, topology, where, *flags = sys.argv
    folder = Path(where) / "mount"
    folder.mkdir()
    command: list[str | Path] = [ZACTOR, "fs", "mount", "-t", topology, folder, *flags]
    environment = os.environ | {"XDG_CACHE_HOME": where}

    def space_of(name: str) -> int:
        du = subprocess.run([ZACTOR, "fs", "du", "--json", "-t", topology, f"/{name}"], capture_output=True, check=True)
        return int(json.loads(du.stdout)["stored"])

    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, env=environment) as mount:
        try:
            wait_for_mount(folder)
            in_place = InPlaceCases(folder, Path(where), space_of).cases()
            asyncio.run(serve({**Cases(Mounted(folder)).cases(), **TreeCases(folder, Path(where)).cases(), **in_place}))
        finally:
            mount.terminate()


if __name__ == "__main__":
    main()
