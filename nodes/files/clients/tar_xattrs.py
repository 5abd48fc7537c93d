"""Extended attributes in a tar archive, as GNU tar and libarchive store them: pax records `SCHILY.xattr.NAME`.

A value is any bytes. Python's `tarfile` would mark such a header with `hdrcharset`, of which GNU tar warns. So these
records are written here.
"""

from __future__ import annotations

import re
import tarfile
from urllib.parse import unquote_to_bytes

from zactor.storage.tar_reader import padded

from ..metaserver.xattrs import USER_PREFIX
from ..operations import Xattrs

_PREFIX = "SCHILY.xattr."

ATTRIBUTES = f"{_PREFIX}user.zactor"
"""The pax record with the attributes of a file, in base64. No tar program warns of unknown keys with this prefix."""

IMPLIED = f"{_PREFIX}user.zactor.implied"
"""The pax record that marks an implied folder, which disappears with its last entry."""

_ESCAPED = re.compile(rb"[%=\n]|(?<=^user\.)z(?=actor(\.implied)?\Z)")
"""The bytes of a name that are written as %XX: those that would end the key, or make it one of the two above."""


def with_xattrs(headers: bytes, xattrs: Xattrs) -> bytes:
    """Return the headers of a member, with a pax record for each extended attribute."""
    if not xattrs:
        return headers
    records = b"".join([_record(name, value) for name, value in xattrs])
    first = tarfile.TarInfo.frombuf(headers[: tarfile.BLOCKSIZE], "utf-8", "surrogateescape")
    if first.type == tarfile.XHDTYPE:
        records = headers[tarfile.BLOCKSIZE : tarfile.BLOCKSIZE + first.size] + records
        headers = headers[tarfile.BLOCKSIZE + padded(first.size) :]
    pax = tarfile.TarInfo("././@PaxHeader")
    pax.type = tarfile.XHDTYPE
    pax.size = len(records)
    return pax.tobuf(tarfile.USTAR_FORMAT) + records.ljust(padded(len(records)), b"\0") + headers


def xattrs_of(info: tarfile.TarInfo) -> dict[bytes, bytes]:
    """Return those extended attributes of a member that a file system stores."""
    found = {}
    for key, value in info.pax_headers.items():
        if key.startswith(_PREFIX) and key not in (ATTRIBUTES, IMPLIED):
            name = unquote_to_bytes(key.removeprefix(_PREFIX).encode(errors="surrogateescape"))
            if name.startswith(USER_PREFIX):
                found[name] = value.encode(errors="surrogateescape")
    return found


def _record(name: bytes, value: bytes) -> bytes:
    """Return `LENGTH KEY=VALUE`, where the length counts its own digits."""
    key = _PREFIX.encode() + _ESCAPED.sub(lambda found: b"%%%02X" % ord(found[0]), name)
    rest = b" %s=%s\n" % (key, value)
    digits = len(str(len(rest) + len(str(len(rest)))))
    return b"%d%s" % (len(rest) + digits, rest)
