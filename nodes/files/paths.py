"""The syntax of paths: a path is absolute, and each name in a path is one that any file system could have.

A path arrives as text, and is split into names in UTF-8, since the namespace stores and sorts entries by those bytes.
This module checks only the spelling. `metaserver/tree.py` knows which files exist.
"""

from __future__ import annotations

import re

from .messages import BadPath

PATH_SIZE_MAX = 4_096
"""The most bytes of a path in UTF-8: PATH_MAX of Linux."""

NAME_SIZE_MAX = 255
"""The most bytes of a name in UTF-8: NAME_MAX of Linux."""

_CONTROL = re.compile("[\x00-\x1f\x7f-\x9f]")


def split(path: str) -> list[bytes]:
    """Return the names in an absolute path, in UTF-8. The root has no names. Raises `BadPath` with the reason."""
    if path == "/":
        return []
    names = _encode(path, "path").split(b"/")
    if names[0] or len(names) == 1:
        raise BadPath(f"the path {path!r} does not begin with '/'")
    del names[0]
    for name in names:
        _check_name(name, path)
    return names


def join(folder: str, name: str) -> str:
    """Return the path of the entry `name` in `folder`."""
    return f"{folder.rstrip('/')}/{name}"


def single_name(name: str) -> bytes:
    """Return the name of one entry in UTF-8. Raises `BadPath`."""
    if not name or "/" in name:
        raise BadPath(f"invalid file name {name!r}: it must not be empty or contain '/'")
    return plain_name(name) or split(f"/{name}")[0]


def check_target(target: str) -> bytes:
    """Return the target of a symbolic link in UTF-8. Its names may be longer than any file's. Raises `BadPath`."""
    if not target:
        raise BadPath("a symbolic link must have a target")
    return _encode(target, "target")


def split_target(target: str) -> list[bytes]:
    """Return the names in the target of a symbolic link, which may include '..', '.' and ''. Raises `BadPath`."""
    names = check_target(target).split(b"/")
    for name in names:
        _check_size(name, target)
    return names


def plain_name(name: str) -> bytes | None:
    """Return a name in UTF-8 if a quick check shows that the name is valid. None: the slower `split` must decide."""
    if not name.isprintable() or name in ("", ".", ".."):
        return None
    encoded = name.encode()
    return encoded if len(encoded) <= NAME_SIZE_MAX else None


def _encode(text: str, what: str) -> bytes:
    """Return a path or a link's target in UTF-8, or raise `BadPath`. The error calls the text `what`."""
    # Nearly every text is printable, and so has no control character. `isprintable` is quicker than the search.
    if not text.isprintable() and _CONTROL.search(text):
        raise BadPath(f"the {what} {text!r} has a control character in it")
    try:
        encoded = text.encode()
    except UnicodeEncodeError:
        raise BadPath(f"the {what} {text!r} is not valid Unicode") from None
    if len(encoded) > PATH_SIZE_MAX:
        raise BadPath(f"the {what} is too long: {len(encoded)} bytes; the limit is {PATH_SIZE_MAX}")
    return encoded


def _check_name(name: bytes, path: str) -> None:
    if not name:
        raise BadPath(f"the path {path!r} must not contain '//' or end with '/'")
    if name in (b".", b".."):
        raise BadPath(f"the path {path!r} must not have {name.decode()!r} as a component")
    _check_size(name, path)


def _check_size(name: bytes, path: str) -> None:
    if len(name) > NAME_SIZE_MAX:
        raise BadPath(f"the path {path[:40]!r}... has a name of {len(name)} bytes; the limit is {NAME_SIZE_MAX}")
