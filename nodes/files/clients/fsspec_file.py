"""A file that fsspec has opened: one version that is read, or one that is written and appears when it is closed."""

from __future__ import annotations

import errno
import io
import sys
import tempfile
import threading
import warnings
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from types import TracebackType
from typing import IO, TYPE_CHECKING, Any, Self

from fsspec.spec import AbstractBufferedFile

from zactor.errors import AskTimeout, ConnectionLost, Corrupt, DiskFull, Failure

from ..messages import AlreadyExists, BadPath, FileTooLarge, IsAFolder, Loop, NoRoom, NotAFolder, NotEmpty, NotFound
from .connect import Files
from .localfiles import PIECE_SIZE, NobodyReads, ThreadQueue, read_pieces

if TYPE_CHECKING:
    from .fsspec_fs import ZactorFileSystem

_ERRNO: dict[type[Failure], int] = {
    NotFound: errno.ENOENT,
    AlreadyExists: errno.EEXIST,
    NotAFolder: errno.ENOTDIR,
    IsAFolder: errno.EISDIR,
    NotEmpty: errno.ENOTEMPTY,
    BadPath: errno.EINVAL,
    Loop: errno.ELOOP,
    NoRoom: errno.ENOSPC,
    DiskFull: errno.ENOSPC,
    FileTooLarge: errno.EFBIG,
    AskTimeout: errno.ETIMEDOUT,
    ConnectionLost: errno.ECONNRESET,
}
"""The errno of each failure. From it OSError makes a `FileNotFoundError` and the like."""


class ZactorFile(AbstractBufferedFile):
    """A file that is read, which is one version of it, or one that is written once, from its beginning to its end."""

    closed: bool
    blocksize: int

    def __init__(
        self,
        fs: ZactorFileSystem,
        path: str,
        mode: str = "rb",
        block_size: Any = None,
        autocommit: bool = True,
        size: int | None = None,  # of whoever opens it again: the version that is there now has its own
        **options: Any,
    ) -> None:
        if mode not in ("rb", "wb", "xb"):
            raise NotImplementedError(
                f"a file is written once, from its beginning, and not by mode {mode!r}; write it again with 'wb'"
            )
        self._reader: Any = None
        self._upload: _Upload | None = None
        self._whole: IO[bytes] | None = None
        self._is_discarded = False
        self._files, self._place = fs.find_files(path)
        with as_os_error(path):
            if mode == "rb":
                self._reader = self._files.open(self._place)
                size = self._reader.stat.size
                self._details = fs.details_of(path, self._reader.stat, self._reader.stat)
            else:
                fs.make_room(self._files, self._place)
                if not fs.deferred.removes(path):
                    _check_writable(self._files, self._place, mode)
        super().__init__(fs, path, mode, block_size if mode == "rb" else PIECE_SIZE, autocommit, size=size, **options)

    def __exit__(self, kind: object, *_error: object) -> None:
        if kind is not None:
            self.discard()
        self.close()

    def __del__(self) -> None:
        """Let go of a file that nobody closed. Any thread may run this, also the client's, so it must not wait."""
        if self.closed:
            return
        self.closed = True
        if self._reader is not None:
            forgotten.append(self._reader)
            return
        self._forget()
        if self._upload is not None:
            self._upload.give_up()
        if not self._is_discarded:
            text = f"{self.path} was written and never closed, so it is not stored; use `with`, or call close()"
            warnings.warn(text, RuntimeWarning, stacklevel=2)

    def close(self) -> None:
        if self.closed:
            return
        try:
            if self._is_discarded:
                self.closed = True
            super().close()
        finally:
            if self._reader is not None:
                reader, self._reader = self._reader, None
                with as_os_error(self.path):
                    reader.close()

    def discard(self) -> None:
        """Drop what was written, and ignore what is written later: no file appears."""
        if self.mode == "rb" or self._is_discarded:
            return
        self._is_discarded = True
        self._forget()
        if self._upload is not None:
            self._upload.abandon()

    def _forget(self) -> None:
        """Let go of what was written and is kept here."""
        for kept in (getattr(self, "buffer", None), self._whole):
            if kept is not None:
                kept.close()
        self.buffer, self._whole = io.BytesIO(), None

    def commit(self) -> None:
        """Make the file appear, with all that was written. Raises OSError if the file is still open."""
        if self._is_discarded:
            return
        if not self.forced:
            raise OSError(errno.EBUSY, "the file is still open; close it before its transaction ends", self.path)
        with as_os_error(self.path):
            if not self.autocommit:  # the transaction may have removed its folder
                self.fs.make_room(self._files, self._place)
            if self._upload is not None:
                self._upload.finish()
            elif self._whole is not None:
                whole, self._whole = self._whole, None
                with whole:
                    size = whole.seek(0, io.SEEK_END)
                    whole.seek(0)
                    source = whole if isinstance(whole, io.BytesIO) else read_pieces(whole)
                    self._files.put(source, self._place, size=size, replace=self.mode == "wb")

    def write(self, data: Any) -> int:
        view = memoryview(data).cast("B")
        if self._is_discarded:
            return view.nbytes
        for start in range(0, view.nbytes, PIECE_SIZE):
            super().write(view[start : start + PIECE_SIZE])
        return view.nbytes

    def seekable(self) -> bool:
        """Whether `seek` can change the position. When writing, it can until the first data is sent."""
        return not self.closed and (self.mode == "rb" or self._upload is None)

    def seek(self, loc: int, whence: int = 0) -> int:
        """Set the position. From the first call on, a file that is written is kept on this computer until it is closed.

        Raises OSError for another position than the current one when data was sent, as it is after the first MiB.
        """
        if self.mode == "rb":
            return int(super().seek(loc, whence))
        if self._upload is None:
            if self.blocksize != sys.maxsize:
                kept: Any = tempfile.SpooledTemporaryFile(PIECE_SIZE)  # noqa: SIM115 - closed with this file
                kept.write(self.buffer.getvalue())
                self.buffer, self.blocksize = kept, sys.maxsize
            self.loc = self.buffer.seek(loc, whence)
        elif (loc, whence) not in ((self.loc, 0), (0, 1), (0, 2)):
            raise OSError(
                errno.ESPIPE, "data that was sent cannot be changed; seek before the first MiB is full", self.path
            )
        return self.loc

    def flush(self, force: bool = False) -> None:
        if not self._is_discarded:
            super().flush(force)

    def _upload_chunk(self, final: bool = False) -> bool:
        """Send the buffer. A file that fits into it is put when it is closed, without a thread."""
        if final and self._upload is None:
            self._whole, self.buffer = self.buffer, io.BytesIO()
        else:
            if self._upload is None:
                self._upload = _Upload(self._files, self._place, replace=self.mode == "wb")
            with as_os_error(self.path):
                self._upload.send(self.buffer.getvalue())
        if final and self.autocommit:
            self.commit()
        return True

    def _fetch_range(self, start: int, end: int) -> bytes:
        with as_os_error(self.path):
            content: bytes = self._reader.read(start, min(end, self.size) - start)
        return content


forgotten: deque[Any] = deque()
"""Readers that nobody closed. The next use of a file system closes them."""


class _Abandoned(Exception):
    """The put was given up by whoever wrote the file."""


class _Upload:
    """A put in a thread of its own, which gets pieces by `send`. It keeps its lease until `finish`, however long."""

    def __init__(self, files: Files, path: str, *, replace: bool) -> None:
        self._feed = ThreadQueue(b"")
        self._problem: BaseException | None = None
        self._thread = threading.Thread(
            target=self._put, args=(files, path, replace), name="zactor.filesystem", daemon=True
        )
        self._thread.start()

    def send(self, piece: bytes) -> None:
        """Add a piece; wait while the queue is full. Raises what the put failed with."""
        try:
            if piece:
                self._feed.send(piece)
        except NobodyReads:
            self._end()

    def finish(self) -> None:
        """End the content, and wait until the file is there. Raises what the put failed with."""
        with suppress(NobodyReads):
            self._feed.end()
        self._end()

    def abandon(self) -> None:
        """Cancel the put, and wait until it has ended."""
        self.give_up()
        with suppress(_Abandoned, Failure):
            self._end()

    def give_up(self) -> None:
        """Cancel the put without waiting."""
        with suppress(NobodyReads):
            self._feed.fail(_Abandoned())

    def _end(self) -> None:
        self._thread.join()
        if self._problem is not None:
            raise self._problem

    def _put(self, files: Files, path: str, replace: bool) -> None:
        try:
            files.put(self._feed.pieces(), path, replace=replace)
        except BaseException as problem:  # whatever it was, it is for the thread that writes
            self._problem = problem
        finally:
            self._feed.close()


def _check_writable(files: Files, path: str, mode: str) -> None:
    """Refuse a path that cannot be written, before anything is sent."""
    with suppress(NotFound):
        found = files.stat(path)
        if found.kind == "folder":
            raise IsAFolder(f"{path} is a folder")
        if mode == "xb":
            raise AlreadyExists(f"{path} is there")


class Text(io.TextIOWrapper):
    """Text on a file: when its `with` fails, it leaves nothing."""

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if kind is not None and self.writable():
            self.buffer.discard()  # type: ignore[attr-defined]
        super().__exit__(kind, error, trace)


class Compressed:
    """A file that is written or read through a compression. When its `with` fails, it leaves nothing."""

    def __init__(self, inner: Any, path: str, compression: str) -> None:
        from fsspec.compression import compr
        from fsspec.core import get_compression

        name = get_compression(path, compression)
        self._inner = inner
        self._outer = inner if name is None else compr[name](inner, mode=inner.mode[0])

    def __getattr__(self, name: str) -> Any:
        return getattr(self._outer, name)

    def __iter__(self) -> Any:
        return iter(self._outer)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, *_error: object) -> None:
        if kind is not None:
            self.discard()
        self.close()

    def discard(self) -> None:
        """Drop what was written, and ignore what is written later: no file appears."""
        self._inner.discard()

    def close(self) -> None:
        """Finish what is compressed, and the file."""
        self._outer.close()
        self._inner.close()


@contextmanager
def as_os_error(path: str) -> Iterator[None]:
    """Raise failures as OSErrors, with the errno that a local file system would give, or else EIO."""
    try:
        yield
    except Failure as failure:
        number = next((number for kind, number in _ERRNO.items() if isinstance(failure, kind)), errno.EIO)
        prefix = f"{type(failure).__name__}: " if isinstance(failure, Corrupt) or number == errno.EIO else ""
        raise OSError(number, f"{prefix}{failure}", path) from failure
