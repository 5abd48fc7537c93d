"""Copies, moves and removals in a transaction of fsspec: they wait for its end, in order with the written files.

fsspec defers only files that are opened. A removal that acted at once would lose the source of a copy when the
transaction fails. So such a call is only checked when it is made, and runs when the transaction is committed.
"""

from __future__ import annotations

import errno
from collections.abc import Callable
from typing import TYPE_CHECKING

import msgspec
from fsspec.transaction import Transaction

from .fsspec_file import ZactorFile
from .fsspec_pairs import Paths, is_pattern, may_match_below, missing

if TYPE_CHECKING:
    from .fsspec_fs import ZactorFileSystem


class ZactorTransaction(Transaction):
    """A transaction that knows whether it removes anything, so that a write need not search all earlier ones."""

    has_removals = False


class _DeferredCall(msgspec.Struct, frozen=True):
    """A call among the files of a transaction, with the names that it writes and removes."""

    commit: Callable[[], object]
    writes: list[str]
    removes: list[str]

    def discard(self) -> None:
        """Do nothing: the call has changed nothing yet."""


class DeferredCalls:
    """The calls of one file system that wait for the end of its transaction."""

    def __init__(self, fs: ZactorFileSystem) -> None:
        self._fs = fs

    def run(
        self,
        call: Callable[[], object],
        *,
        reads: Paths | None = None,
        writes: Paths | None = None,
        removes: Paths | None = None,
    ) -> None:
        """Make a call now, or at the end of the transaction. Raises OSError for a source that it cannot have."""
        if not self._fs._intrans:
            call()
            return
        for source in (*self._names(reads), *self._names(removes)):
            self._check(source)
        self._fs.transaction.has_removals |= removes is not None
        self._fs.transaction.files.append(_DeferredCall(call, self._names(writes), self._names(removes)))

    def removes(self, path: str) -> bool:
        """Whether the transaction removes a path, or a folder above it, and does not write it afterwards."""
        if not self._fs._intrans or not self._fs.transaction.has_removals:
            return False
        name = self._fs._strip_protocol(path)
        for each in reversed(self._fs.transaction.files):
            writes = each.writes if isinstance(each, _DeferredCall) else [each.path]
            if any(f"{written}/".startswith(f"{name}/") for written in writes):
                return False
            for removed in each.removes if isinstance(each, _DeferredCall) else ():
                if removed.count("/") <= name.count("/") and may_match_below(removed, name):
                    return True
        return False

    def _check(self, source: str) -> None:
        """Refuse a source that is missing, or that could mean the files before the transaction or those within it."""
        fs, waiting = self._fs, self._fs.transaction.files
        files = [each.path for each in waiting if isinstance(each, ZactorFile) and may_match_below(source, each.path)]
        calls = [each for each in waiting if isinstance(each, _DeferredCall)]
        is_coming = bool(files) or any(may_match_below(source, name) for each in calls for name in each.writes)
        is_there = bool(fs.glob(source)) if is_pattern(fs, source) else fs.lexists(source)
        if is_there and files:
            text = f"this transaction writes {files[0]}, so the call could mean the old or the new one"
            raise OSError(errno.EBUSY, f"{text}; make the call before the write, or after the transaction", source)
        if not is_coming and (not is_there or self.removes(source)):
            raise missing(source)

    def _names(self, paths: Paths | None) -> list[str]:
        names: list[str] = self._fs._strip_protocol([paths] if isinstance(paths, str) else paths or [])
        return names
