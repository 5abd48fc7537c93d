"""Kept code: the Python files of a project as they were at one moment, in one archive.

A process must run the code that was accepted, whatever is on the disk by then. So zactor reads a user's Python files
through the functions of this module. They answer from the kept code that is in use, and else from the disk. Paths stay
those of the user, so data files beside the code are found as before. `kept_imports.py` makes Python do the same.

The archive is a zip file. Its comment is the digest of all bytes before, which is also the id of the code.
"""

from __future__ import annotations

import contextlib
import encodings.cp437  # noqa: F401 - `zipfile` needs it, and here all forks share it
import hashlib
import io
import os
import sys
import zipfile
from collections.abc import Iterable, Iterator, Mapping
from contextvars import ContextVar
from pathlib import Path
from typing import Any, TypeAlias

import msgspec

from zactor.errors import UserError
from zactor.topology.plugins import shipped

AnyPath: TypeAlias = str | os.PathLike[str]

ID_LENGTH = 32

_LAYOUT = ".layout.json"

_LEFT_OUT = ("node_modules", "site-packages", "__pycache__")
_OF_ENVIRONMENTS = frozenset(("pyvenv.cfg", "conda-meta"))
_OF_HOMES = frozenset(("state", "runs"))
_LOCKS = frozenset(("lock", "hand.lock"))
_OWN_PACKAGES = ("zactor", shipped.NAME)


class DamagedCode(UserError):
    """An archive of kept code is missing, or has other bytes than were written."""


class _Layout(msgspec.Struct):
    """The places in an archive: `within` is the topology's folder, and `trees` are the folders that were kept whole."""

    within: str
    trees: list[str]


class KeptCode:
    """The files of an archive, placed so that the topology's folder is `folder`. Raises `DamagedCode`.

    Within a folder that was kept whole, a Python file that the archive lacks does not exist.
    """

    def __init__(self, archive: bytes, folder: AnyPath, origin: AnyPath = "") -> None:
        self.archive = archive
        self.folder = os.path.abspath(folder)
        self.id = _digest(archive[:-ID_LENGTH])
        if archive[-ID_LENGTH:] != self.id.encode():
            raise DamagedCode(f"the release's copy of the code, {origin}, is damaged")
        self._zip = zipfile.ZipFile(io.BytesIO(archive))
        layout = msgspec.json.decode(self._zip.read(_LAYOUT), type=_Layout)
        root = os.path.join(self.folder, *(".." for _ in Path(layout.within).parts))
        names = (name for name in self._zip.namelist() if name != _LAYOUT)
        self.files = {os.path.normpath(os.path.join(root, name)): name for name in names}
        """The name in the archive, by the user's path."""
        self._trees = [os.path.normpath(os.path.join(root, name)) for name in layout.trees]
        self._folders = {each for folder in set(map(os.path.dirname, self.files)) for each in _upwards(folder)}
        # Code often finds its neighbours by `Path(__file__).resolve()`.
        self._links = {real: each for each in self._trees if (real := os.path.realpath(each)) != each}
        inner = (each for each in sorted(self._folders) if each.startswith(tuple(self._trees)) and os.path.islink(each))
        self._links |= {real: each for each in inner if (real := os.path.realpath(each)) not in self._folders}
        self._is_whole: dict[str, bool] = dict.fromkeys(self._trees, True)
        self.known_as = self.id
        """The id in the release. On a host, the archive has only the files that were shipped, and another `id`."""
        self.written: set[str] = set()
        """The files that the process has written in order to import them. They come from the disk."""
        self.written_list = os.path.splitext(origin)[0] + ".written" if origin else ""
        """The file in which processes note these paths, for the next process after a crash."""

    def __reduce__(self) -> tuple[Any, ...]:
        return KeptCode, (self.archive, self.folder), {"written": self.written, "written_list": self.written_list}

    @classmethod
    def read_from(cls, file: AnyPath, folder: AnyPath) -> KeptCode:
        """Read an archive. Raises `DamagedCode`."""
        try:
            return cls(Path(file).read_bytes(), folder, file)
        except OSError as problem:
            raise DamagedCode(f"the release's copy of the code, {file}, cannot be read: {problem.strerror}") from None

    def content_of(self, path: AnyPath) -> bytes | None:
        """Return the content of a kept file, or None."""
        name = self.files.get(self._place(path))
        return None if name is None else self._zip.read(name)

    def has(self, path: AnyPath) -> bool:
        """Return whether a file is kept."""
        return self._place(path) in self.files

    def has_folder(self, path: AnyPath) -> bool:
        """Return whether a kept file lies below a folder."""
        return self._place(path) in self._folders

    def hides(self, path: AnyPath) -> bool:
        """Return whether a path names a Python file that would have been kept, had the file been there."""
        place = self._place(path)
        if not place.endswith(".py") or place in self.files or place in self.written:
            return False
        folder, name = os.path.split(place)
        return not name.startswith(".") and self.is_whole(folder)

    def is_whole(self, folder: AnyPath) -> bool:
        """Return whether all Python files of a folder were kept."""
        place = self._place(folder)
        if place not in self._is_whole:
            above = os.path.dirname(place)
            is_inside = above != place and self.is_whole(above)
            self._is_whole[place] = is_inside and (place in self._folders or _entries_of(place) is not None)
        return self._is_whole[place]

    def below(self, folder: AnyPath) -> list[str]:
        """Return the kept files below a folder, relative to the folder."""
        prefix = os.path.join(self._place(folder), "")
        return [path.removeprefix(prefix) for path in self.files if path.startswith(prefix)]

    def _place(self, path: AnyPath) -> str:
        place = os.path.abspath(path)
        for real, tree in self._links.items():
            if place == real or place.startswith(real + os.sep):
                return place if place in self.files else tree + place.removeprefix(real)
        return place


def archive_of(files: Mapping[str, bytes], within: str, trees: Iterable[str]) -> bytes:
    """Return the archive of files by their relative paths. The same files always give the same bytes."""
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w") as archive:
        layout = msgspec.json.encode(_Layout(within, sorted(trees)))
        for name, content in sorted({**files, _LAYOUT: layout}.items()):
            entry = zipfile.ZipInfo(name)
            entry.external_attr = 0o644 << 16
            archive.writestr(entry, content)
        archive.comment = bytes(ID_LENGTH)
    body = buffer.getvalue()[:-ID_LENGTH]
    return body + _digest(body).encode()


def _digest(content: bytes) -> str:
    return hashlib.blake2b(content, digest_size=ID_LENGTH // 2).hexdigest()


# --- the code in use
imported: KeptCode | None = None
"""The code from which this process imports. `kept_imports.use` sets it."""

_viewed: ContextVar[tuple[KeptCode | None]] = ContextVar("viewed")


def current() -> KeptCode | None:
    """Return the kept code that the functions below read, or None for the disk."""
    return _viewed.get((imported,))[0]


@contextlib.contextmanager
def viewing(code: KeptCode | None) -> Iterator[None]:
    """Read this code within the block, or with None the disk. A throwaway process of the block imports from it."""
    before = _viewed.set((code,))
    try:
        yield
    finally:
        _viewed.reset(before)


def read_bytes(path: AnyPath) -> bytes:
    """Return the content of a file. Raises OSError."""
    code = current()
    if code is not None and (content := code.content_of(path)) is not None:
        return content
    if code is not None and code.hides(path):
        raise FileNotFoundError(2, "No such file in the code stored with the release", os.fspath(path))
    return Path(path).read_bytes()


def is_file(path: AnyPath) -> bool:
    """Return whether a file exists."""
    code = current()
    if code is None:
        return os.path.isfile(path)
    return code.has(path) or (os.path.isfile(path) and not code.hides(path))


def is_kept(path: AnyPath) -> bool:
    """Return whether the kept code says if a file exists, and what it contains. Such a file never changes."""
    code = current()
    return code is not None and (code.has(path) or code.hides(path))


def is_folder(path: AnyPath) -> bool:
    """Return whether a folder exists."""
    code = current()
    return (code is not None and code.has_folder(path)) or os.path.isdir(path)


def is_same(one: AnyPath, other: AnyPath) -> bool:
    """Return whether two paths lead to the same existing file or folder."""
    try:
        return os.path.samefile(one, other)
    except OSError:  # it may be kept, and gone from the disk
        return os.path.realpath(one) == os.path.realpath(other) and (is_file(one) or is_folder(one))


def names_in(folder: AnyPath) -> list[str]:
    """Return the sorted names of the files and folders in a folder. An unreadable folder has none."""
    try:
        names = set(os.listdir(folder))
    except OSError:
        names = set()
    if (code := current()) is not None:
        names = {name for name in names if not code.hides(os.path.join(folder, name))}
        names.update(name.partition(os.sep)[0] for name in code.below(folder))
    return sorted(names)


def python_files(folder: AnyPath, entries_max: int = sys.maxsize) -> list[str]:
    """Return the Python files of a project below a folder. Raises `UserError` beyond `entries_max` files of any sort.

    Left out are hidden files, environments, the homes of topologies, and linked folders without a module or package.
    """
    code = current()
    if code is not None and code.is_whole(folder):
        return [os.path.join(folder, name) for name in code.below(folder)]
    found = []
    count = 0
    waiting: list[tuple[str, tuple[str, ...]]] = [(os.fspath(folder), ())]
    while waiting:
        path, above = waiting.pop()
        real = os.path.realpath(path)
        entries = None if real in above else _entries_of(path, is_named=not above)
        count += len(entries or ())
        if count > entries_max:
            raise UserError(
                f"cannot collect the Python files: {folder} has more than {entries_max:,} files and folders, which is "
                "the limit"
            )
        for entry in entries or ():
            if entry.is_dir():
                waiting.append((entry.path, (*above, real)))
            elif entry.name.endswith(".py") and not entry.name.startswith(".") and entry.is_file():
                found.append(entry.path)
    return sorted(found)


def is_own_package(folder: AnyPath) -> bool:
    """Return whether a folder is zactor itself, as for a topology in its checkout."""
    path = Path(folder)
    return path.name in _OWN_PACKAGES and path.resolve().parent == Path(shipped.FOLDER).resolve().parent


def _entries_of(folder: str, *, is_named: bool = False) -> list[os.DirEntry[str]] | None:
    """Return the entries of a folder, or None if the folder is no part of a project.

    A folder that `is_named` by the topology may have any name.
    """
    name = os.path.basename(folder)
    if not is_named and (name.startswith(".") or name in _LEFT_OUT or is_own_package(folder)):
        return None
    try:
        with os.scandir(folder) as listing:
            entries = list(listing)
    except OSError:
        return None
    names = {entry.name for entry in entries}
    if not _OF_ENVIRONMENTS.isdisjoint(names) and not is_named:
        return None
    is_home = names >= _OF_HOMES and not _LOCKS.isdisjoint(names)
    is_foreign = not is_named and os.path.islink(folder) and not _has_modules(entries)
    return None if is_home or is_foreign else entries


def _has_modules(entries: list[os.DirEntry[str]]) -> bool:
    """Return whether a folder has a Python file or a package. A link to other folders may lead to a whole disk."""
    if any(entry.name.endswith(".py") for entry in entries):
        return True
    return any(entry.is_dir() and os.path.isfile(os.path.join(entry, "__init__.py")) for entry in entries)


def _upwards(folder: str) -> Iterator[str]:
    """Yield a folder and all folders above."""
    yield folder
    while (above := os.path.dirname(folder)) != folder:
        folder = above
        yield folder
