"""The cases of `bench files` in which real programs work on a tree of small files in a mounted folder."""

from __future__ import annotations

import io
import itertools
import os
import subprocess
import tarfile
import time
from collections.abc import Iterator, Mapping
from pathlib import Path

from tests.bench.worker import Case, blocking

FOLDER_FILES = 50
FILE_SIZE = 1_000

EXPIRED_S = 1.5
"""The pause before a reading case, after which no cache of one second has anything."""


class TreeCases:
    """Unpacks trees in `mount`. The archive and git's own files are in the folder `local`."""

    def __init__(self, mount: Path, local: Path) -> None:
        self._mount = mount
        self._local = local
        self._numbers = itertools.count()
        self._checked_in: dict[int, Path] = {}  # by the number of files

    def cases(self) -> Mapping[str, Case]:
        """All of them, by name."""
        return {"unpack": blocking(self.unpack), "status": blocking(self.status), "list": blocking(self.list)}

    def unpack(self, count: int) -> Iterator[float]:
        """`tar x` into a new folder."""
        archive = self._archive(count)
        top = self._mount / f"unpacked-{self._local.name}-{next(self._numbers)}"
        top.mkdir()
        yield 0
        _run(top, "tar", "xf", archive)
        yield count
        if sum(len(names) for _, _, names in os.walk(top)) != count:
            raise RuntimeError(f"{top} does not have {count} files")

    def status(self, count: int) -> Iterator[float]:
        """`git status` in a tree without changes."""
        top = self._tree(count)
        time.sleep(EXPIRED_S)
        yield 0
        if self._git(top, "status", "--porcelain"):
            raise RuntimeError(f"git finds changes in {top}")
        yield count

    def list(self, count: int) -> Iterator[float]:
        """`ls -lR`."""
        top = self._tree(count)
        time.sleep(EXPIRED_S)
        yield 0
        if _run(top, "ls", "-lR").count(f" {FILE_SIZE} ") != count:
            raise RuntimeError(f"ls does not show {count} files in {top}")
        yield count

    def _archive(self, count: int) -> Path:
        archive = self._local / f"{count}.tar"
        with tarfile.open(archive, "w") as tar:
            for number in range(count):
                member = tarfile.TarInfo(f"project/part-{number // FOLDER_FILES}/file-{number}")
                member.size = FILE_SIZE
                member.mtime = 10**9
                member.uid = os.getuid()
                member.gid = os.getgid()
                tar.addfile(member, io.BytesIO(str(number).encode().ljust(FILE_SIZE)))
        return archive

    def _tree(self, count: int) -> Path:
        """Return a tree that git knows. It is made at the first call."""
        if count not in self._checked_in:
            top = self._checked_in[count] = self._mount / f"checked-in-{self._local.name}-{count}"
            top.mkdir()
            _run(top, "tar", "xf", self._archive(count))
            self._git(top, "init", "-q")
            self._git(top, "add", ".")
            self._git(top, "-c", "user.name=bench", "-c", "user.email=bench@example.org", "commit", "-qm", "all")
        return self._checked_in[count]

    def _git(self, top: Path, *words: str) -> str:
        return _run(top, "git", f"--git-dir={self._local / top.name}.git", "--work-tree=.", *words)


def _run(folder: Path, *command: str | Path) -> str:
    return subprocess.run(
        command, cwd=folder, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=True
    ).stdout
