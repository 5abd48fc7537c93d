"""The checksums of S3: their names in headers and documents, and the checksum of an object that is made of parts.

The code names a checksum by its header, such as `x-amz-checksum-crc32`. Values are in Base64. A checksum of the type
`FULL_OBJECT` covers all bytes. A checksum of the type `COMPOSITE` covers the checksums of the parts, and ends with the
number of parts: `...-3`.
"""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Mapping, Sequence
from functools import cache
from typing import Any

import anycrc

from .documents import fields
from .errors import S3Error

CHECKSUM = "x-amz-checksum-"
ALGORITHM = f"{CHECKSUM}algorithm"
TYPE = f"{CHECKSUM}type"
SDK_ALGORITHM = "x-amz-sdk-checksum-algorithm"
FULL_OBJECT = "FULL_OBJECT"
COMPOSITE = "COMPOSITE"

CRCS = {"crc32": ("CRC32-ISO-HDLC", 4), "crc32c": ("CRC32-ISCSI", 4), "crc64nvme": ("CRC64-NVME", 8)}
"""For each CRC of S3: its name in `anycrc`, and its size in bytes."""
CHECKSUMS = tuple(CHECKSUM + each for each in (*CRCS, "sha1", "sha256", "sha512", "md5"))
"""The names of the headers and trailers that carry a checksum."""

_model = cache(anycrc.Model)


class Crc:
    """Computes a CRC step by step, with the methods of `hashlib`. `size` is the size of the result in bytes."""

    def __init__(self, name: str, size: int) -> None:
        self._model = _model(name)
        self._size = size
        self._value = 0

    def update(self, content: bytes) -> None:
        """Extend the CRC by the next bytes."""
        self._value = self._model.calc(content, self._value)

    def append(self, digest: bytes, size: int) -> None:
        """Extend the CRC by `size` bytes whose own CRC is `digest`, without reading those bytes."""
        self._value = self._model.combine(self._value, int.from_bytes(digest), size)

    def digest(self) -> bytes:
        """Return the CRC of the bytes so far, in big-endian order."""
        return self._value.to_bytes(self._size)


def new_hasher(header: str) -> Any:
    """Return an object that computes the checksum of this header, with the methods of `hashlib`."""
    name = header.removeprefix(CHECKSUM)
    return Crc(*CRCS[name]) if name in CRCS else hashlib.new(name, usedforsecurity=False)


def text_of(hasher: Any) -> str:
    """Return the result of a hasher in Base64, as S3 writes checksums."""
    return base64.b64encode(hasher.digest()).decode()


@cache
def checksum_of_empty(header: str) -> str:
    """Return the checksum of an empty body, in Base64, for the algorithm of this header."""
    return text_of(new_hasher(header))


def of_parts(header: str, parts: Sequence[tuple[bytes, int]]) -> list[str]:
    """Compute an object's checksum from the checksum and the size of each part. Return all its valid forms.

    The forms are: composite, composite with the number of parts, and for a CRC the checksum of the full object.
    """
    composite = new_hasher(header)
    whole = new_hasher(header)
    for checksum, size in parts:
        composite.update(base64.b64decode(checksum))
        if isinstance(whole, Crc):
            whole.append(base64.b64decode(checksum), size)
    forms = [text_of(composite), f"{text_of(composite)}-{len(parts)}"]
    return [*forms, text_of(whole)] if isinstance(whole, Crc) else forms


# --- names
def header_of(algorithm: str) -> str:
    """Return the checksum header for an algorithm such as `CRC32`. Raises `S3Error` if it is not served."""
    header = CHECKSUM + algorithm.lower()
    if header.startswith(f"{CHECKSUM}xxhash"):
        raise S3Error("NotImplemented", f"the checksum {algorithm} is not supported", Header=header)
    if header not in CHECKSUMS:
        known = ", ".join(map(algorithm_of, CHECKSUMS))
        raise S3Error("InvalidRequest", f"expected one of the checksums {known}; found {algorithm[:30]!r}")
    return header


def algorithm_of(header: str) -> str:
    """Return the algorithm that a checksum header stands for, such as `CRC32`."""
    return header.removeprefix(CHECKSUM).upper()


def type_of(checksums: Mapping[str, str]) -> str | None:
    """Return the type of an object's checksums, `COMPOSITE` or `FULL_OBJECT`, or None if the object has none."""
    if not checksums:
        return None
    return COMPOSITE if "-" in next(iter(checksums.values())) else FULL_OBJECT


def types_of(header: str) -> tuple[str, ...]:
    """Return the checksum types that a multipart upload may use with this algorithm, the default first."""
    name = header.removeprefix(CHECKSUM)
    if name == "crc64nvme":
        return (FULL_OBJECT,)
    return (COMPOSITE, FULL_OBJECT) if name in CRCS else (COMPOSITE,)


def as_fields(checksums: Mapping[str, str]) -> str:
    """Return checksums as XML elements, such as `<ChecksumCRC32>`."""
    return fields(**{f"Checksum{algorithm_of(name)}": value for name, value in checksums.items()})


def as_headers(checksums: dict[str, str]) -> dict[str, str]:
    """Return the checksums of an object, and their type, as headers."""
    kind = type_of(checksums)
    return checksums if kind is None else {**checksums, TYPE: kind}


# --- checksums that a request announces
def announced(headers: Mapping[str, str]) -> dict[str, str]:
    """Return the headers that name the checksum algorithm and type of a new multipart upload. Raises `S3Error`."""
    found = {name: headers[name].upper() for name in (ALGORITHM, TYPE) if headers.get(name)}
    if not found:
        return found
    if ALGORITHM not in found:
        raise S3Error("InvalidRequest", f"{TYPE} needs {ALGORITHM}")
    types = types_of(header_of(found[ALGORITHM]))
    if TYPE in found and found[TYPE] not in types:
        raise S3Error(
            "InvalidRequest",
            f"the header {TYPE} must be {' or '.join(types)} when the checksum algorithm is {found[ALGORITHM]}",
        )
    return found


def check_promised(headers: Mapping[str, str]) -> None:
    """Raise `S3Error` if a put names an algorithm in `x-amz-sdk-checksum-algorithm`, but sends no such checksum."""
    if not headers.get(SDK_ALGORITHM):
        return
    promised = header_of(headers[SDK_ALGORITHM])
    trailer = headers.get("x-amz-trailer", "").lower()
    given = [name for name in CHECKSUMS if name in headers or name == trailer]
    if promised not in given:
        code = "BadDigest" if given else "InvalidRequest"
        raise S3Error(
            code,
            f"the checksum is missing: the header {SDK_ALGORITHM} announces a checksum, but the request does not "
            f"include it; send a header or trailer named {promised}",
        )


def without_guesses(presigned: dict[str, str]) -> dict[str, str]:
    """Return the headers of a presigned address, except for a checksum of an empty body and the SDK's promise of it.

    The SDK for JavaScript adds that checksum to each address for an upload, since it lacks the body. AWS ignores it.
    """
    return {
        name: value
        for name, value in presigned.items()
        if name != SDK_ALGORITHM and not (name in CHECKSUMS and value == checksum_of_empty(name))
    }
