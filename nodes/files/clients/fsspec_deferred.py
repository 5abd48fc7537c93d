"""Copies, moves and removals in a transaction of fsspec: they wait for its end, in order with the written files.

fsspec defers only the files that are opened for writing. If a removal acted at once, a failed transaction would lose
the source of a copy. So a copy, move or removal is only checked when it is called, and runs at the commit.
"""

from __future__ import annotations

import errno
from collections.abc import Callable

import msgspec
from fsspec import AbstractFileSystem
from fsspec.transaction import Transaction

from .fsspec_file import ZactorFile
from .fsspec_pairs import Paths, is_pattern, may_match_below, missing


def already_open() -> OSError:
    """Return the refusal of a transaction within another."""
    return OSError(errno.EBUSY, "this file system is in a transaction already; leave out the inner transaction")


class ZactorTransaction(Transaction):
    """An fsspec transaction that refuses another within it.

    It notes whether it removes anything. If not, a write need not search all earlier calls.
    """

    has_removals = False
    _is_started = False

    def start(self) -> None:
        """Begin. Raises OSError within a transaction, whose waiting calls fsspec would drop."""
        if self._is_started or self.files:
            raise already_open()
        self._is_started = True
        super().start()

    def complete(self, commit: bool = True) -> None:
        """Commit or discard all that waits. If a commit fails, discard the rest, and still end the transaction."""
        try:
            super().complete(commit)
        finally:
            if self.fs is not None:  # fsspec 2025.3 stays in the transaction, and would never store a later write
                super().complete(commit=False)


class _DeferredCall(msgspec.Struct, frozen=True):
    """A call that waits in a transaction's list of files, with the paths that the call writes and removes."""

    commit: Callable[[], object]  # fsspec calls `commit` or `discard` on each item of that list
    writes: list[str]
    removes: list[str]

    def discard(self) -> None:
        """Do nothing: the call has changed nothing yet."""


class DeferredCalls:
    """Defers the calls of one file system to the end of its transaction, and knows which paths they remove."""

    def __init__(self, fs: AbstractFileSystem) -> None:
        self._fs = fs

    def run(
        self,
        call: Callable[[], object],
        *,
        reads: Paths | None = None,
        writes: Paths | None = None,
        removes: Paths | None = None,
    ) -> None:
        """Run `call` now, or queue it for the commit of an open transaction.

        `reads`, `writes` and `removes` are the call's paths. In a transaction, raises OSError for a source that is
        missing, or that exists and is also written by the transaction.
        """
        if not self._fs._intrans:
            call()
            return
        for source in (*self._names(reads), *self._names(removes)):
            self._check(source)
        if removes is not None:
            self._fs.transaction.has_removals = True
        self._fs.transaction.files.append(_DeferredCall(call, self._names(writes), self._names(removes)))

    def removes(self, path: str) -> bool:
        """Return whether the transaction removes a path, or a folder above it, and does not write the path again."""
        if not self._fs._intrans or not self._fs.transaction.has_removals:
            return False
        name = self._fs._strip_protocol(path)
        for each in reversed(self._fs.transaction.files):  # the last call that touches the path decides
            call = each if isinstance(each, _DeferredCall) else _DeferredCall(each.commit, [each.path], [])
            if any(f"{written}/".startswith(f"{name}/") for written in call.writes):
                return False
            for removed in call.removes:
                if removed.count("/") <= name.count("/") and may_match_below(removed, name):
                    return True
        return False

    def _check(self, source: str) -> None:
        """Refuse a source that is missing, or that exists now and is also written by the transaction."""
        fs = self._fs
        waiting = fs.transaction.files
        files = [each.path for each in waiting if isinstance(each, ZactorFile) and may_match_below(source, each.path)]
        calls = [each for each in waiting if isinstance(each, _DeferredCall)]
        will_exist = bool(files) or any(may_match_below(source, name) for each in calls for name in each.writes)
        exists = bool(fs.glob(source)) if is_pattern(fs, source) else fs.lexists(source)
        if exists and files:
            raise OSError(
                errno.EBUSY,
                f"cannot copy, move or remove {files[0]} after writing it in the same transaction: it is unclear "
                "whether you mean the old file or the new one. Do this before the write, or after the transaction",
                source,
            )
        if not will_exist and (not exists or self.removes(source)):
            raise missing(source)

    def _names(self, paths: Paths | None) -> list[str]:
        names: list[str] = self._fs._strip_protocol([paths] if isinstance(paths, str) else paths or [])
        return names
