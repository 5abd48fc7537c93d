"""The error numbers that a local file system would give, for fsspec and for the mount."""

from __future__ import annotations

import errno
from collections.abc import Iterator
from contextlib import contextmanager

from zactor.errors import AskTimeout, ConnectionLost, DiskFull, Failure

from ..messages import (
    AlreadyExists,
    BadPath,
    FileTooLarge,
    IsAFolder,
    Loop,
    NoRoom,
    NoSuchXattr,
    NotAFolder,
    NotEmpty,
    NotFound,
    NotUpgraded,
    ReadOnly,
    TooManyLinks,
)

_ERRNO: dict[type[Failure], int] = {
    NotFound: errno.ENOENT,
    AlreadyExists: errno.EEXIST,
    NotAFolder: errno.ENOTDIR,
    IsAFolder: errno.EISDIR,
    NotEmpty: errno.ENOTEMPTY,
    BadPath: errno.EINVAL,
    Loop: errno.ELOOP,
    ReadOnly: errno.EROFS,
    TooManyLinks: errno.EMLINK,
    NoSuchXattr: errno.ENODATA,
    NotUpgraded: errno.ENOTSUP,
    NoRoom: errno.ENOSPC,
    DiskFull: errno.ENOSPC,
    FileTooLarge: errno.EFBIG,
    AskTimeout: errno.ETIMEDOUT,
    ConnectionLost: errno.ECONNRESET,
}
"""The errno for each failure. From the errno, `OSError` picks its subclass, such as `FileNotFoundError`."""


def errno_of(failure: Failure) -> int:
    """Return the errno that a local file system would give for a failure, or else EIO."""
    return next((number for kind, number in _ERRNO.items() if isinstance(failure, kind)), errno.EIO)


@contextmanager
def as_os_error(path: str) -> Iterator[None]:
    """Turn zactor's failures in the block into OSErrors, with the errno of a local file system, or else EIO."""
    try:
        yield
    except Failure as failure:
        number = errno_of(failure)
        prefix = f"{type(failure).__name__}: " if number == errno.EIO else ""
        raise OSError(number, f"{prefix}{failure}", path) from failure
