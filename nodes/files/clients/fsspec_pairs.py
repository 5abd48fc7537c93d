"""Turns the arguments of fsspec's `copy`, `mv`, `put` and `get` into pairs of a source and its target.

The targets are those that fsspec's abstract test suite demands. But fsspec's own expansion of the arguments loses files
silently. It drops a missing name in a list, a folder that cannot be listed, and the content of a folder when both
arguments are lists. It also puts all files below the folders of a list into one folder. Here each of these cases is an
error, or is copied as cp(1) would copy it.
"""

from __future__ import annotations

import errno
import os
import re
import warnings
from collections.abc import Iterator
from fnmatch import fnmatchcase
from glob import escape
from typing import Any, TypeAlias

import msgspec
from fsspec import AbstractFileSystem
from fsspec.implementations.local import LocalFileSystem
from fsspec.utils import common_prefix, stringify_path

from ..paths import join
from .plans import TransferPair

MAGIC = re.compile(r"[*?[]")

MISSING = frozenset([errno.ENOENT, errno.ENOTDIR, errno.EINVAL, errno.ELOOP])
"""The errnos which mean that a name does not exist. After any other error, the name may well exist."""

Paths: TypeAlias = str | list[str]


class TransferCall(msgspec.Struct, frozen=True):
    """The arguments of one call of `copy`, `mv`, `put` or `get`. `skips_missing` stands for `on_error="ignore"`."""

    sources: Paths
    targets: Paths
    recursive: bool = False
    maxdepth: int | None = None
    moves: bool = False
    skips_missing: bool = False

    def __post_init__(self) -> None:
        check_depth(self.maxdepth)


class _Source(msgspec.Struct, frozen=True):
    path: str
    is_folder: bool
    is_match: bool = False  # a pattern has matched the path


def paths_of(argument: Any) -> Paths:
    """Convert an argument of fsspec, a path or a list of paths, to a string or a list of strings."""
    if isinstance(argument, str | os.PathLike):
        return str(stringify_path(argument))
    return [stringify_path(each) for each in argument]


def removed_paths_of(argument: Any) -> Paths:
    """Convert the paths to remove or move, like `paths_of`. Refuse "", which fsspec would take for the root."""
    paths = paths_of(argument)
    if "" in ([paths] if isinstance(paths, str) else paths):
        raise FileNotFoundError(
            errno.ENOENT, 'an empty path is not allowed; if you mean the root folder with all files, write "/"', ""
        )
    return paths


def check_depth(maxdepth: int | None) -> None:
    """Raise ValueError if `maxdepth` is below 1, which fsspec does not allow."""
    if maxdepth is not None and maxdepth < 1:
        raise ValueError("maxdepth must be at least 1")


def is_pattern(fs: AbstractFileSystem, path: str) -> bool:
    """Return whether a path is a pattern: the path contains `*`, `?` or `[`, and no file has that very name."""
    return MAGIC.search(path) is not None and not _lexists(fs, path)


def may_match_below(pattern: str, folder: str) -> bool:
    """Return whether a pattern may match `folder` itself, a name below `folder`, or a folder above it."""
    for wanted, name in zip(pattern.split("/"), folder.rstrip("/").split("/"), strict=False):
        if "**" in wanted:
            return True
        if wanted != name and not fnmatchcase(name, wanted):
            return False
    return True


def missing(path: str) -> FileNotFoundError:
    """Return the `FileNotFoundError` for a missing name, or for a pattern without a match."""
    return FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)


class StrictLocalFileSystem(LocalFileSystem):
    """fsspec's local file system, but `glob` raises if a folder that may contain matches cannot be read."""

    cachable = False  # `_pattern` belongs to one call, so fsspec must not share instances

    def glob(self, path: str, maxdepth: int | None = None, **options: Any) -> Any:
        self._pattern = self._strip_protocol(path)  # for `walk`, which fsspec's `glob` calls
        names = self._pattern.split("/")
        literal = [
            escape(name) if os.path.lexists("/".join(names[: at + 1])) else name for at, name in enumerate(names)
        ]
        end = "/" if path.endswith("/") else ""
        return super().glob("/".join(literal) + end, maxdepth=maxdepth, **options)

    def walk(self, path: str, *arguments: Any, **options: Any) -> Iterator[Any]:
        def refuse(error: OSError) -> None:
            if error.errno not in MISSING and may_match_below(self._pattern, path):
                raise error

        yield from super().walk(path, *arguments, **{**options, "on_error": refuse})


class PairFinder:
    """Expands the patterns and lists of one call, and finds the target for each source by fsspec's rules."""

    def __init__(self, sources: AbstractFileSystem, targets: AbstractFileSystem, call: TransferCall) -> None:
        self._sources = sources
        self._targets = targets
        self._call = call

    def pairs(self, *, is_into: bool) -> list[TransferPair]:
        """Return each source with its target. `is_into` says that the call's single target is an existing folder.

        Raises FileNotFoundError, IsADirectoryError or ValueError.
        """
        sources = self._call.sources
        targets = self._call.targets
        if isinstance(targets, list):
            return self._pair_lists(targets)
        target = self._targets._strip_protocol(targets)
        if isinstance(sources, list):
            found = self._without_skipped_folders([each for source in sources for each in self._expand(source)])
            return [self._pair(each, join(target, _last_name(each.path))) for each in found]
        found = self._expand(sources)
        if found and found[0].is_match:  # all are matches, or none is
            return self._pair_matches(sources, found, target)
        pairs = []
        for each in self._without_skipped_folders(found):
            means_content = each.is_folder and sources.endswith("/")
            goes_into = (is_into or targets.endswith("/")) and not means_content
            pairs.append(self._pair(each, join(target, _last_name(each.path)) if goes_into else target))
        return pairs

    def _pair_lists(self, targets: list[str]) -> list[TransferPair]:
        """Pair the sources with a list of targets, in order. Without `recursive`, a folder's copy is left empty."""
        sources = self._call.sources
        if isinstance(sources, str):
            sources = [each.path for each in self._without_skipped_folders(self._expand(sources))]
        if len(sources) != len(targets):
            raise ValueError(f"got {len(sources)} sources and {len(targets)} targets; give one target for each source")
        named = [
            (found, self._targets._strip_protocol(target))
            for source, target in zip(sources, targets, strict=True)
            for found in self._literal(source)
        ]
        if not self._call.recursive:
            parents = {found.path.rpartition("/")[0] for found, _ in named}
            alone = [found for found, _ in named if found.is_folder and found.path not in parents]
            self._leave_out([found for found in alone if self._sources.ls(found.path)])
        return [self._pair(found, target, is_named=True) for found, target in named]

    def _pair_matches(self, pattern: str, matches: list[_Source], target: str) -> list[TransferPair]:
        """Pair the matches of a pattern. Each match keeps its path below the folder that all matches share."""
        folder, _, last = self._sources._strip_protocol(pattern).rpartition("/")
        if last == "**" and not self._call.recursive:  # `**` matches the files in these folders, too
            matches = [each for each in matches if not each.is_folder]
        matches = self._without_skipped_folders(matches)
        if not matches:
            return []
        if last in ("*", "**") and not is_pattern(self._sources, folder):
            shared = folder
        elif len(matches) == 1 and not matches[0].is_folder:
            shared = matches[0].path.rpartition("/")[0]
        else:
            shared = common_prefix([each.path for each in matches]).rstrip("/")
        if self._call.maxdepth is None:  # a folder brings the matches below it along
            folders = {each.path for each in matches if each.is_folder}
            matches = [each for each in matches if each.path.rpartition("/")[0] not in folders]
        targets = [join(target, each.path[len(shared) + 1 :]).rstrip("/") or "/" for each in matches]
        return [self._pair(each, to) for each, to in zip(matches, targets, strict=True)]

    def _pair(self, source: _Source, target: str, *, is_named: bool = False) -> TransferPair:
        call = self._call
        depth = call.maxdepth if call.recursive else 0
        if source.is_match and depth:
            depth -= 1  # fsspec counts the match as the first level
        is_named = is_named or target == self._targets._strip_protocol(call.targets)
        return TransferPair(source.path, target, "none" if call.moves else "all", is_named, depth)

    def _expand(self, path: str) -> list[_Source]:
        """Return the matches of a pattern, or the single source that a plain path names."""
        if not is_pattern(self._sources, path):
            return self._literal(path)
        matches = self._sources.glob(path, maxdepth=self._call.maxdepth, detail=True)
        if not matches and not self._call.skips_missing:
            raise missing(path)
        return [_Source(name, self._is_folder(name, info), is_match=True) for name, info in matches.items()]

    def _literal(self, path: str) -> list[_Source]:
        """Return the source with exactly this path. Return no source if it is missing and the call skips such names."""
        name = self._sources._strip_protocol(path)
        try:
            return [_Source(name, self._is_folder(name, self._sources.info(name)))]
        except OSError as error:
            if error.errno not in MISSING:
                raise
            if _lexists(self._sources, name) and (self._call.recursive or self._call.moves):
                return [_Source(name, is_folder=False)]  # a link that leads nowhere
            if not self._call.skips_missing:
                raise
        return []

    def _is_folder(self, path: str, info: dict[str, Any]) -> bool:
        """Return whether a source counts as a folder. A link to a folder is moved as a link, but copied as a folder."""
        if info.get("islink"):
            return not self._call.moves and bool(self._sources.isdir(path))
        return bool(info["type"] == "directory")

    def _without_skipped_folders(self, found: list[_Source]) -> list[_Source]:
        """Return the sources without the folders that the call does not enter, because of `recursive` or `maxdepth`.

        Without `recursive`, a folder causes a warning in a copy, and `IsADirectoryError` in a move.
        """
        if not self._call.recursive:
            self._leave_out([each for each in found if each.is_folder])
            return [each for each in found if not each.is_folder]
        return [each for each in found if not (each.is_folder and each.is_match and self._call.maxdepth == 1)]

    def _leave_out(self, folders: list[_Source]) -> None:
        """Report folders that need `recursive`. A move raises. A copy only warns, since fsspec requires it to go on."""
        if not folders:
            return
        if self._call.moves:
            raise IsADirectoryError(errno.EISDIR, "cannot move a folder without recursive=True", folders[0].path)
        more = f" and of {len(folders) - 1} more" if len(folders) > 1 else ""
        text = f"the content of the folder {folders[0].path}{more} is left out; pass recursive=True to copy it"
        warnings.warn(text, stacklevel=2)


def _lexists(fs: AbstractFileSystem, path: str) -> bool:
    return os.path.lexists(fs._strip_protocol(path)) if isinstance(fs, LocalFileSystem) else bool(fs.lexists(path))


def _last_name(path: str) -> str:
    return path.rpartition("/")[2]
