"""The files that fsspec opens. A reader sees one version, and a written file appears whole when it is closed.

fsspec writes by blocking calls, but a put is one coroutine that reads its source. So a file that outgrows its buffer
starts the put in a thread (`_BackgroundPut`), and passes each full buffer through a queue. A smaller file, or a file in
which the writer seeks, stays on this computer, and is put when it is closed.

As a local file is, a file that nobody closes is closed when its last reference goes, or when the program ends. But the
garbage collector may run in any thread and under any lock, and so must not wait for a put: it only queues the file.
"""

from __future__ import annotations

import errno
import gc
import io
import os
import sys
import tempfile
import threading
import warnings
import weakref
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from types import TracebackType
from typing import IO, TYPE_CHECKING, Any, Self

from fsspec.spec import AbstractBufferedFile

from zactor.errors import Failure

from ..messages import AlreadyExists, IsAFolder, NotFound
from .connect import Files
from .localfiles import PIECE_SIZE, NobodyReads, ThreadQueue, read_pieces
from .os_errors import as_os_error
from .source import Source

if TYPE_CHECKING:
    from .fsspec_fs import ZactorFileSystem


class ZactorFile(AbstractBufferedFile):
    """An open file of fsspec. Mode `rb` reads one version; `wb` and `xb` write a new file, which appears on `close`.

    Mode `ab` adds all written bytes to the file on `close`, as one append.
    """

    closed: bool
    blocksize: int
    opener = 0  # the id of the process that has opened the file with success

    def __init__(
        self,
        fs: ZactorFileSystem,
        path: str,
        mode: str = "rb",
        block_size: Any = None,
        autocommit: bool = True,
        size: int | None = None,  # from an unpickled file, and ignored: the present version has its own size
        **options: Any,
    ) -> None:
        if mode not in ("rb", "wb", "xb", "ab"):
            raise NotImplementedError(
                f"mode {mode!r} is not supported, since stored bytes cannot be changed; use 'wb', or 'ab' to append"
            )
        self._reader: Any = None
        self._background_put: _BackgroundPut | None = None
        self._local_content: IO[bytes] | None = None  # all bytes of a closed file that waits for `commit`
        self._is_discarded = False
        self._files, self._stored_path = fs.find_files(path)
        present_size = 0
        with as_os_error(path):
            if mode == "rb":
                self._reader = self._files.open(self._stored_path)
                size = self._reader.stat.size
                self._details = fs.details_of(path, self._reader.stat, self._reader.stat)
            else:
                fs.make_room(self._files, self._stored_path)
                if not fs.deferred.removes(path):
                    present_size = _check_writable(self._files, self._stored_path, mode)
        super().__init__(fs, path, mode, block_size if mode == "rb" else PIECE_SIZE, autocommit, size=size, **options)
        if mode == "ab":
            self.loc = present_size  # from this position, a text layer knows not to write a byte order mark
        if mode != "rb":
            _writers[id(self)] = self
            _keep_open(self, vars(self))
        self.opener = os.getpid()

    def __exit__(self, kind: object, *_error: object) -> None:
        if kind is not None:
            self.discard()
        self.close()

    def __del__(self) -> None:
        if getattr(self, "_reader", None) is not None:
            _collected.append(self)  # nobody waits for the end of its pin
        else:
            _close_dropped(self)

    def close(self) -> None:
        if self.closed:
            return
        try:
            super().close()
        finally:
            if self._reader is not None:
                reader = self._reader
                self._reader = None
                with as_os_error(self.path):
                    reader.close()

    def discard(self) -> None:
        """Drop the bytes written so far, and ignore later writes. No file appears."""
        if self.mode == "rb" or self._is_discarded:
            return
        self._is_discarded = True
        self._drop_buffers()
        if self._background_put is not None:
            self._background_put.abandon()

    def _drop_buffers(self) -> None:
        """Free the written bytes that are still on this computer."""
        for kept in (getattr(self, "buffer", None), self._local_content):
            if kept is not None:
                kept.close()
        self.buffer = io.BytesIO()
        self._local_content = None

    def commit(self) -> None:
        """Finish the put, so that the written file appears under its name. A file that was kept locally is sent now.

        Does nothing after `discard`. Raises OSError if the file is still open.
        """
        if self._is_discarded:
            return
        if not self.forced:
            raise OSError(errno.EBUSY, "the file is still open; close it before its transaction ends", self.path)
        with as_os_error(self.path):
            if not self.autocommit:  # the transaction may have removed the file's folder
                self.fs.make_room(self._files, self._stored_path)
            if self._background_put is not None:
                self._background_put.finish()
            elif self._local_content is not None:
                whole = self._local_content
                self._local_content = None
                with whole:
                    size = whole.seek(0, io.SEEK_END)
                    whole.seek(0)
                    source = whole if isinstance(whole, io.BytesIO) else read_pieces(whole)
                    _store(self._files, source, self._stored_path, self.mode, size)

    def write(self, data: Any) -> int:
        view = memoryview(data).cast("B")
        if self._is_discarded:
            return view.nbytes
        for start in range(0, view.nbytes, PIECE_SIZE):
            super().write(view[start : start + PIECE_SIZE])
        return view.nbytes

    def seekable(self) -> bool:
        """Return whether `seek` can change the position. A written file can seek until its first bytes are sent."""
        return not self.closed and self._background_put is None

    def seek(self, loc: int, whence: int = 0) -> int:
        """Set the position. After the first seek, a written file stays on this computer until it is closed.

        Bytes are sent when the first MiB is full. From then on, a seek to another position raises OSError.
        """
        if self.mode == "rb":
            return int(super().seek(loc, whence))
        if self.mode == "ab":
            if (loc, whence) not in ((self.loc, 0), (0, 1), (0, 2)):
                raise OSError(errno.ESPIPE, "mode 'a' writes only at the end of the file", self.path)
        elif self._background_put is None:
            if self.blocksize != sys.maxsize:
                kept: Any = tempfile.SpooledTemporaryFile(PIECE_SIZE)  # noqa: SIM115 - closed with this file
                kept.write(self.buffer.getvalue())
                self.buffer = kept
                self.blocksize = sys.maxsize  # so fsspec never finds the buffer full
            self.loc = self.buffer.seek(loc, whence)
        elif (loc, whence) not in ((self.loc, 0), (0, 1), (0, 2)):
            raise OSError(
                errno.ESPIPE,
                "cannot seek after 1 MiB has been written, since uploaded data cannot be changed",
                self.path,
            )
        return self.loc

    def flush(self, force: bool = False) -> None:
        if not self._is_discarded:
            super().flush(force)

    def _upload_chunk(self, final: bool = False) -> bool:
        """Pass the full buffer to a put in the background; fsspec calls this, with `final` when the file is closed.

        A file that never filled the buffer is kept for `commit`. With `autocommit`, the final call commits the file.
        """
        if final and self._background_put is None:
            self._local_content = self.buffer  # the buffer has the whole file, whose put needs no thread
            self.buffer = io.BytesIO()
        else:
            if self._background_put is None:
                self._background_put = _BackgroundPut(self._files, self._stored_path, self.mode)
            with as_os_error(self.path):
                self._background_put.send(self.buffer.getvalue())
        if final and self.autocommit:
            self.commit()
        return True

    def _fetch_range(self, start: int, end: int) -> bytes:
        with as_os_error(self.path):
            content: bytes = self._reader.read(start, min(end, self.size) - start)
        return content


_writers: weakref.WeakValueDictionary[int, Any] = weakref.WeakValueDictionary()
"""The outermost layer of each written file, by `id`."""

_collected: deque[Any] = deque()
"""The files that were collected without `close`, and are still to be closed."""

_failures: deque[tuple[int, str]] = deque()
"""The id of the process and the error for each unclosed file that is not stored, until the program has been told."""

_collector = threading.local()
"""Has the `phase` of the garbage collector in each thread."""

gc.callbacks.append(lambda phase, _info: setattr(_collector, "phase", phase))


def _keep_open(file: object, buffers: object) -> None:
    """Keep `buffers` reachable as long as `file` is. Else the collector could close them before the file's flush."""
    weakref.finalize(file, id, buffers).atexit = False


def _wrap(outer: Any, inner: Any) -> None:
    """Note a layer over a file."""
    _keep_open(outer, inner)
    if _writers.pop(id(inner), None) is not None:
        _writers[id(outer)] = outer


def _close_dropped(file: Any) -> None:
    if getattr(_collector, "phase", "") == "start":
        _collected.append(file)
    else:
        _close_unclosed(file)


def _close_unclosed(file: Any) -> None:
    """Close a file that its program has not closed. No caller is left, so `close_collected` raises the error."""
    if file.opener == os.getpid() and not file.closed:  # a forked child must not store its parent's file
        is_reader = file.readable()
        try:
            file.close()
        except (OSError, RuntimeError) as error:  # the second: its client is closed, or is from before a fork
            if not is_reader:
                _failures.append((os.getpid(), str(error)))
                warnings.warn(f"a file that was never closed is not stored: {error}", RuntimeWarning, stacklevel=1)


def close_collected() -> None:
    """Close the files that the garbage collector has found unclosed. Raises OSError once for a file that is lost."""
    for file in _drained(_collected):
        _close_unclosed(file)
    if errors := [error for process, error in _drained(_failures) if process == os.getpid()]:
        raise OSError(errno.EIO, f"a file that was never closed is not stored: {'; '.join(errors)}")


def _drained(queue: deque[Any]) -> Iterator[Any]:
    with suppress(IndexError):
        while True:
            yield queue.popleft()


def close_writers() -> None:
    """Close all written files, since the program ends."""
    _collected.extend(_writers.values())
    close_collected()


class _Abandoned(Exception):
    """Ends the put of a file that its writer has discarded."""


class _BackgroundPut:
    """A put that runs in its own thread, and gets its bytes by `send`. The put keeps its lease until `finish`."""

    def __init__(self, files: Files, path: str, mode: str) -> None:
        self._queue = ThreadQueue(b"")
        self._error: BaseException | None = None
        self._thread = threading.Thread(
            target=self._put, args=(files, path, mode), name="zactor.filesystem", daemon=True
        )
        self._thread.start()

    def send(self, piece: bytes) -> None:
        """Add bytes to the file, and wait while the queue is full. If the put has failed, raise its error."""
        try:
            if piece:
                self._queue.send(piece)
        except NobodyReads:
            self._join()

    def finish(self) -> None:
        """End the content, and wait until the file is committed. If the put fails, raise its error."""
        with suppress(NobodyReads):
            self._queue.end()
        self._join()

    def abandon(self) -> None:
        """Cancel the put, and wait until its thread has ended."""
        with suppress(NobodyReads):
            self._queue.fail(_Abandoned())
        with suppress(_Abandoned, Failure):
            self._join()

    def _join(self) -> None:
        self._thread.join()
        if self._error is not None:
            raise self._error

    def _put(self, files: Files, path: str, mode: str) -> None:
        try:
            _store(files, self._queue.pieces(), path, mode)
        except BaseException as problem:  # `_join` raises it in the writer's thread
            self._error = problem
        finally:
            self._queue.close()


def _store(files: Files, source: Source, path: str, mode: str, size: int | None = None) -> None:
    """Store the content of a file that was written in the mode `wb`, `xb` or `ab`."""
    if mode == "ab":
        files.append(source, path, size=size)
    else:
        files.put(source, path, size=size, replace=mode == "wb")


def _check_writable(files: Files, path: str, mode: str) -> int:
    """Refuse a folder, and in mode `xb` an existing file, before any byte is sent. Return the file's present size."""
    try:
        found = files.stat(path)
    except NotFound as error:
        error.__traceback__ = None  # its frames are in a cycle, and would keep the file from being closed in time
        return 0
    if found.kind == "folder":
        raise IsAFolder(f"{path} is a folder")
    if mode == "xb":
        raise AlreadyExists(f"{path} already exists")
    return found.size


class TextFile(io.TextIOWrapper):
    """A text layer over a file. If its `with` block fails, the written file is discarded."""

    opener = 0

    def __init__(self, inner: Any, **options: Any) -> None:
        try:
            super().__init__(inner, **options)
        except BaseException:
            inner.discard()
            raise
        self.opener = inner.opener
        _wrap(self, inner)

    def __del__(self) -> None:
        _close_dropped(self)

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if kind is not None and self.writable():
            self.buffer.discard()  # type: ignore[attr-defined]
        super().__exit__(kind, error, trace)


class CompressedFile:
    """A compression layer over a file. If its `with` block fails, the written file is discarded."""

    def __init__(self, inner: Any, path: str, compression: str) -> None:
        from fsspec.compression import compr
        from fsspec.core import get_compression

        self._inner = inner
        self.opener = 0
        try:
            self._outer = compr[get_compression(path, compression)](inner, mode=inner.mode[0])  # None gives `inner`
        except BaseException:
            inner.discard()
            raise
        self.opener = inner.opener
        _keep_open(self, self._outer)
        _wrap(self, inner)

    def __del__(self) -> None:
        _close_dropped(self)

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
        """Drop the bytes written so far, and ignore later writes. No file appears."""
        self._inner.discard()

    def close(self) -> None:
        """Write the end of the compressed data, and close the file below."""
        self._outer.close()
        self._inner.close()
