"""The rules of extended attributes (xattr(7)). The metadata server applies them, and so does a mount to a new file."""

from __future__ import annotations

from collections.abc import Iterable

from ..messages import XATTRS_SIZE_MAX, AlreadyExists, AttributesTooLarge, BadPath, NoSuchXattr
from ..operations import Xattrs
from ..paths import NAME_SIZE_MAX

USER_PREFIX = b"user."
"""The beginning of each name. The other classes of attributes would promise ACLs, capabilities or labels."""


def changed_xattrs(old: Xattrs, values: Iterable[tuple[bytes, bytes | None]], must_exist: bool | None = None) -> Xattrs:
    """Return the attributes after a change, whose arguments are as in `SetXattrs`.

    Raises `BadPath` for an invalid name; `NoSuchXattr`, `AlreadyExists`, `AttributesTooLarge`.
    """
    new = dict(old)
    for name, value in values:
        if not name.startswith(USER_PREFIX) or not len(USER_PREFIX) < len(name) <= NAME_SIZE_MAX or b"\0" in name:
            raise BadPath(
                f"invalid extended attribute name {name!r}; expected user.NAME, at most {NAME_SIZE_MAX} bytes"
            )
        if must_exist and name not in new:
            raise NoSuchXattr(f"there is no extended attribute {name!r}")
        if must_exist is False and name in new:
            raise AlreadyExists(f"the extended attribute {name!r} already exists")
        if value is None:
            new.pop(name, None)
        else:
            new[name] = value
    size = sum(len(name) + len(value) for name, value in new.items())
    if size > XATTRS_SIZE_MAX:
        raise AttributesTooLarge(
            f"the extended attributes are too large: {size} bytes, but the limit is {XATTRS_SIZE_MAX}"
        )
    return tuple(sorted(new.items()))
