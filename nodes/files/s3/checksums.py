"""The checksums of S3: their names in headers and documents, and that of an object from those of its parts.

A checksum goes by the name of its header, such as `x-amz-checksum-crc32`, and its value is in Base64. One of the type
`COMPOSITE` is the checksum of the checksums of the parts, and ends with their number: `...-3`.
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
ALGORITHM, TYPE, SDK_ALGORITHM = f"{CHECKSUM}algorithm", f"{CHECKSUM}type", "x-amz-sdk-checksum-algorithm"
FULL_OBJECT, COMPOSITE = "FULL_OBJECT", "COMPOSITE"

CRCS = {"crc32": ("CRC32-ISO-HDLC", 4), "crc32c": ("CRC32-ISCSI", 4), "crc64nvme": ("CRC64-NVME", 8)}
CHECKSUMS = tuple(CHECKSUM + each for each in (*CRCS, "sha1", "sha256", "sha512", "md5"))
"""The headers and trailers with a checksum."""

_model = cache(anycrc.Model)


class Crc:
    """A CRC with the methods of `hashlib`."""

    def __init__(self, name: str, size: int) -> None:
        self._model, self._size, self._value = _model(name), size, 0

    def update(self, content: bytes) -> None:
        """Add bytes."""
        self._value = self._model.calc(content, self._value)

    def append(self, digest: bytes, size: int) -> None:
        """Add bytes of which only the CRC and the number are known."""
        self._value = self._model.combine(self._value, int.from_bytes(digest), size)

    def digest(self) -> bytes:
        """Return the CRC so far."""
        return self._value.to_bytes(self._size)


def summer(header: str) -> Any:
    """Return an object that computes a checksum, with the methods of `hashlib`."""
    name = header.removeprefix(CHECKSUM)
    return Crc(*CRCS[name]) if name in CRCS else hashlib.new(name, usedforsecurity=False)


def text_of(summed: Any) -> str:
    """Return a checksum as S3 writes it."""
    return base64.b64encode(summed.digest()).decode()


@cache
def of_nothing(header: str) -> str:
    """Return the checksum of no bytes."""
    return text_of(summer(header))


def of_parts(header: str, parts: Sequence[tuple[bytes, int]]) -> list[str]:
    """Return the right forms of a whole's checksum, from those of its parts and their sizes.

    They are the composite one without and with the number of parts, and for a CRC that of the full object.
    """
    composite, whole = summer(header), summer(header)
    for checksum, size in parts:
        composite.update(base64.b64decode(checksum))
        if isinstance(whole, Crc):
            whole.append(base64.b64decode(checksum), size)
    forms = [text_of(composite), f"{text_of(composite)}-{len(parts)}"]
    return [*forms, text_of(whole)] if isinstance(whole, Crc) else forms


# --- names
def header_of(algorithm: str) -> str:
    """Return the header for an algorithm such as `CRC32`. Raises `S3Error`."""
    header = CHECKSUM + algorithm.lower()
    if header.startswith(f"{CHECKSUM}xxhash"):
        raise S3Error("NotImplemented", f"the checksum {algorithm} is not served here", Header=header)
    if header not in CHECKSUMS:
        known = ", ".join(map(algorithm_of, CHECKSUMS))
        raise S3Error("InvalidRequest", f"expected one of the checksums {known}; found {algorithm[:30]!r}")
    return header


def algorithm_of(header: str) -> str:
    """Return the algorithm of a header, such as `CRC32`."""
    return header.removeprefix(CHECKSUM).upper()


def type_of(checksums: Mapping[str, str]) -> str | None:
    """Return the type of an object's checksums; None if it has none."""
    return None if not checksums else COMPOSITE if "-" in next(iter(checksums.values())) else FULL_OBJECT


def types_of(header: str) -> tuple[str, ...]:
    """Return the types that an upload with this checksum can have. The first one is the default."""
    name = header.removeprefix(CHECKSUM)
    return (FULL_OBJECT,) if name == "crc64nvme" else (COMPOSITE, FULL_OBJECT) if name in CRCS else (COMPOSITE,)


def as_fields(checksums: Mapping[str, str]) -> str:
    """Return checksums as elements of a document."""
    return fields(**{f"Checksum{algorithm_of(name)}": value for name, value in checksums.items()})


def as_headers(checksums: dict[str, str]) -> dict[str, str]:
    """Return the checksums of an object, and their type, as headers."""
    kind = type_of(checksums)
    return checksums if kind is None else {**checksums, TYPE: kind}


# --- what requests announce
def announced(headers: Mapping[str, str]) -> dict[str, str]:
    """Return algorithm and type with which an upload begins, as far as its headers name them. Raises `S3Error`."""
    found = {name: headers[name].upper() for name in (ALGORITHM, TYPE) if headers.get(name)}
    if TYPE in found and ALGORITHM not in found:
        raise S3Error("InvalidRequest", f"{TYPE} needs {ALGORITHM}")
    if found and found.get(TYPE) not in (None, *(types := types_of(header_of(found[ALGORITHM])))):
        raise S3Error("InvalidRequest", f"{TYPE}: expected {' or '.join(types)} for {found[ALGORITHM]}")
    return found


def check_promised(headers: Mapping[str, str]) -> None:
    """Raise `S3Error` if a put lacks the checksum that its SDK has promised."""
    if not headers.get(SDK_ALGORITHM):
        return
    promised, trailer = header_of(headers[SDK_ALGORITHM]), headers.get("x-amz-trailer", "").lower()
    given = [name for name in CHECKSUMS if name in headers or name == trailer]
    if promised not in given:
        code = "BadDigest" if given else "InvalidRequest"
        raise S3Error(code, f"{SDK_ALGORITHM} promises {promised}, which is neither a header nor the trailer")


def without_guesses(presigned: dict[str, str]) -> dict[str, str]:
    """Return the headers in a presigned address without a checksum of no bytes.

    The SDK for JavaScript adds that to each address for an upload, since it does not know the body. AWS passes it over.
    """
    return {
        name: value
        for name, value in presigned.items()
        if name != SDK_ALGORITHM and not (name in CHECKSUMS and value == of_nothing(name))
    }
