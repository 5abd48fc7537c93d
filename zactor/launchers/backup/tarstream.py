"""A save as one tar stream: the files of the save's folder (`archive.py`), with `save.jsonl` as the last member.

So `tar x` makes an ordinary save of the stream. The list of checksums comes last, so a stream that was cut lacks that
list. A reader also needs both blocks of the tar's end, and nothing follows them: a save loses no byte unnoticed.

Memory is bounded by one piece of a file, and one line for each file.
"""

from __future__ import annotations

import tarfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import IO

from zactor.errors import UserError
from zactor.launchers.backup.archive import (
    ABOUT,
    STATE,
    SavedFile,
    SaveHead,
    SaveTrailer,
    leads_outside,
    line_of,
    marked,
    write_all,
)
from zactor.live.state.cow_snapshot import SizedPieces
from zactor.storage.statefolder import DURABLE, STATE_NOTE
from zactor.storage.tar_reader import DamagedArchive, TarReader
from zactor.system.checksum import crc32c

END = bytes(2 * tarfile.BLOCKSIZE)

_LISTS_OF_A_HOME = ("nodes", "left.json")
"""The files that say which durable actors a process's journals have, and which of these were renamed or moved since."""


class TarSaveWriter:
    """Writes a save by `write`, as `SaveWriter` does into a folder. The save is complete when `finish` has returned.

    A stream cannot be read again. So the empty folder `outline` gets the names of the saved files, and the content of
    those few that say which states the save has.
    """

    def __init__(self, write: Callable[[bytes], None], head: SaveHead, outline: Path) -> None:
        self._write = write
        self._head = head
        self._outline = outline
        self._files: list[SavedFile] = []
        self._began_s = int(time.time())

    def add(self, path: str, pieces: Iterable[bytes]) -> None:
        """Write a file of the state. Raises OSError, and the errors of `write`."""
        assert isinstance(pieces, SizedPieces), "a snapshot knows the sizes of its files"
        outlined = self._outline / path
        outlined.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        if outlined.name == STATE_NOTE or (path.startswith(DURABLE) and outlined.name in _LISTS_OF_A_HOME):
            content = b"".join(pieces)
            outlined.write_bytes(content)
            pieces = SizedPieces(len(content), [content])
        else:
            outlined.touch()
        self._files.append(SavedFile(path, pieces.size, self._add_member(f"{STATE}/{path}", pieces)))

    def _add_member(self, name: str, pieces: SizedPieces) -> int:
        """Write a member of the tar, and return the checksum of its content."""
        member = tarfile.TarInfo(name)
        member.size = pieces.size
        member.mode = 0o600
        member.mtime = self._began_s
        self._write(member.tobuf(tarfile.PAX_FORMAT, "utf-8", "surrogateescape"))
        size = checksum = 0
        for piece in pieces:
            self._write(piece)
            size += len(piece)
            checksum = crc32c(piece, checksum)
        assert size == pieces.size, "the file of a snapshot keeps its size"
        self._write(bytes(-size % tarfile.BLOCKSIZE))
        return checksum

    def mark(self, faults: Sequence[str], lacks: Sequence[str]) -> None:
        """Write into the head that the save has failed."""
        self._head = marked(self._head, faults, lacks)

    def finish(self) -> SaveTrailer:
        """Write the list of files and the end of the tar, and return the list's last line."""
        lines = b"".join(map(line_of, (self._head, *self._files)))
        end = SaveTrailer(len(self._files), sum(each.size for each in self._files), crc32c(lines))
        lines += line_of(end)
        self._add_member(ABOUT, SizedPieces(len(lines), [lines]))
        self._write(END)
        return end


def unpack(source: IO[bytes], name: str, folder: Path) -> Path:
    """Unpack a tar into an empty folder, and return the folder of the save there. `name` is for errors.

    The tar may be compressed, and may have the save in one folder. Raises `UserError` and OSError.
    """
    has_begun = False
    try:
        reader = TarReader(source, name, "utf-8")
        for member, pieces in reader.members():
            has_begun = True
            _unpack_member(member, pieces, name, folder)
        rest = reader.rest()
        # One block of zeros may be a damaged header. Only a second one makes it the end.
        is_whole = next(rest).startswith(bytes(tarfile.BLOCKSIZE))
        for _ in rest:  # a program that pads its tar must not find the pipe closed
            pass
    except (DamagedArchive, tarfile.TarError):
        if not has_begun:
            raise UserError(f"{name} is not a backup: it is empty, or not a tar file") from None
        is_whole = False
    if not is_whole:
        raise UserError(f"{name} is not a backup: the tar archive is cut off or damaged")
    tops = list(folder.iterdir())
    return tops[0] if len(tops) == 1 and (tops[0] / ABOUT).exists() else folder


def _unpack_member(member: tarfile.TarInfo, pieces: Iterator[bytes], name: str, folder: Path) -> None:
    if leads_outside(member.name):
        raise UserError(
            f"cannot use the archive {name}: it contains the path {member.name!r}, which points outside the backup"
        )
    if member.isdir():
        return
    if not member.isfile() or member.issparse():
        raise UserError(
            f"cannot use the archive {name}: its entry {member.name!r} is not a regular file (links are not allowed in "
            "a backup)"
        )
    try:
        write_new(folder / member.name, pieces)
    except (FileExistsError, NotADirectoryError, IsADirectoryError):
        raise UserError(f"{name} is not a backup: the archive contains the path {member.name!r} twice") from None


def write_new(path: Path, pieces: Iterator[bytes]) -> None:
    """Write a new file with its folders, without a sync. Raises OSError, which names the file."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with path.open("xb", buffering=0) as file:
        for piece in pieces:
            write_all(file, piece)
