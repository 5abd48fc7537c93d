"""The payload of a request: its bytes are taken out of `aws-chunked`, and compared with all that was announced."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Iterator, Mapping

from .checksums import CHECKSUM as CHECKSUM
from .checksums import CHECKSUMS as CHECKSUMS
from .checksums import CRCS as CRCS
from .checksums import Crc as Crc
from .checksums import of_nothing, summer, text_of
from .checksums import of_parts as of_parts
from .errors import S3Error
from .head import number_of
from .signature import NOTHING, UNSIGNED, V4, Chain

STREAMS = (f"STREAMING-{UNSIGNED}-TRAILER", f"STREAMING-{V4}-PAYLOAD", f"STREAMING-{V4}-PAYLOAD-TRAILER")

LINE_BYTES_MAX = 256
TRAILERS_MAX = 8

_CHUNK = re.compile(r"([0-9a-fA-F]{1,12})(?:;chunk-signature=([0-9a-f]{64}))?")
_SHA256 = re.compile(r"[0-9a-fA-F]{64}")
_MD5 = re.compile(r"[A-Za-z0-9+/]{22}==")
_BASE64 = re.compile(r"[A-Za-z0-9+/]+={0,2}")


class Chunks:
    """Reads `aws-chunked`: lines with a size, each followed by so many bytes; after the size 0 the trailers."""

    def __init__(self, chain: Chain | None) -> None:
        self._chain = chain
        self._line = b""
        self._left = 0
        self._signature: str | None = None  # of the chunk that has not ended
        self._hash = hashlib.sha256()
        self._trailers: list[str] | None = None

    def feed(self, piece: bytes) -> Iterator[bytes]:
        """Yield the content in the next bytes. Raises `S3Error`."""
        at = 0
        while at < len(piece):
            if self._left:
                content = piece[at : at + self._left]
                at, self._left = at + len(content), self._left - len(content)
                if self._chain is not None:
                    self._hash.update(content)
                yield content
                continue
            end = piece.find(b"\n", at) + 1 or len(piece)
            self._line, at = self._line + piece[at:end], end
            if len(self._line) > LINE_BYTES_MAX or len(self._trailers or ()) > TRAILERS_MAX:
                raise S3Error("IncompleteBody", "the body is not aws-chunked: a line or the trailer is too long")
            if self._line.endswith(b"\n"):
                line, self._line = self._line.rstrip(b"\r\n").decode("latin-1"), b""
                self._take(line)

    def _take(self, line: str) -> None:
        if self._trailers is not None:
            self._trailers.append(line)
        elif self._signature is not None and not line:
            self._end_chunk()
        elif self._signature is None and (matched := _CHUNK.fullmatch(line)):
            self._left, self._signature = int(matched[1], 16), matched[2] or ""
            if not self._left:
                self._end_chunk()
                self._trailers = []
        else:
            raise S3Error("IncompleteBody", "a chunk of the body has another size than it announces")

    def _end_chunk(self) -> None:
        if self._chain is not None:
            self._chain.check(self._signature or "", "-PAYLOAD", NOTHING, self._hash.hexdigest())
        self._signature, self._hash = None, hashlib.sha256()

    def trailers(self) -> dict[str, str]:
        """Return the trailers, when the body has ended. Raises `S3Error`."""
        if self._trailers is None:
            raise S3Error("IncompleteBody", "the body ends before its last chunk")
        lines = [line.partition(":") for line in (*self._trailers, self._line.decode("latin-1")) if line]
        found = {name.lower(): value.strip() for name, _, value in lines}
        given = found.pop("x-amz-trailer-signature", "")
        if self._chain is not None and found:
            text = "".join(f"{name}:{value}\n" for name, value in sorted(found.items()))
            self._chain.check(given, "-TRAILER", hashlib.sha256(text.encode()).hexdigest())
        return found


class Payload:
    """Checks one body: `content` of each piece, `add` of that, then `end`. All of them raise `S3Error`.

    `also`: checksums that are computed, whether the client gives them or not.
    """

    def __init__(self, headers: Mapping[str, str], chain: Chain | None, also: Iterable[str] = ()) -> None:
        form, trailer = headers.get("x-amz-content-sha256", UNSIGNED), headers.get("x-amz-trailer", "").lower()
        if form != UNSIGNED and form not in STREAMS and not _SHA256.fullmatch(form):
            raise S3Error("InvalidArgument", f"x-amz-content-sha256: {form[:70]!r} is not known here")
        if trailer and trailer not in CHECKSUMS:
            raise S3Error("NotImplemented", f"the trailer {trailer} is not served here", Header=trailer)
        if "content-md5" in headers and not _MD5.fullmatch(headers["content-md5"]):
            raise S3Error("InvalidDigest", "Content-MD5: expected 16 bytes in Base64")
        is_framed = "x-amz-decoded-content-length" in headers and "aws-chunked" in headers.get("content-encoding", "")
        is_chunked = form in STREAMS or bool(trailer) or is_framed
        self._chunks = Chunks(chain if V4 in form else None) if is_chunked else None
        length = "x-amz-decoded-content-length" if is_chunked else "content-length"
        self.size = number_of(headers[length], length) if length in headers else None
        self._count = 0
        self._headers = headers
        self._md5 = hashlib.md5(usedforsecurity=False)
        self._signed = {form.lower(): hashlib.sha256()} if len(form) == len(NOTHING) else {}
        self._given = [name for name in CHECKSUMS if name in headers or name == trailer]
        self._checksums = {name: summer(name) for name in (*self._given, *also)}
        for name in self._given:
            if name in headers and not (
                _BASE64.fullmatch(headers[name]) and len(headers[name]) == len(of_nothing(name))
            ):
                raise S3Error("InvalidRequest", f"{name}: expected a checksum in Base64, such as {of_nothing(name)}")

    def content(self, piece: bytes) -> bytes:
        """Return the content in the next bytes of the body."""
        content = piece if self._chunks is None else b"".join(self._chunks.feed(piece))
        self._count += len(content)
        if self.size is not None and self._count > self.size:
            raise S3Error("IncompleteBody", f"the body has more than the {self.size} bytes that were announced")
        return content

    def add(self, content: bytes) -> None:
        """Add content to all sums. This takes most of the time, and may be called in a thread."""
        for each in (self._md5, *self._signed.values(), *self._checksums.values()):
            each.update(content)

    def end(self) -> dict[str, str]:
        """Compare size and sums. Return the ETag and the checksums, by the names of their headers."""
        trailers = {} if self._chunks is None else self._chunks.trailers()
        if self.size not in (None, self._count):
            raise S3Error("IncompleteBody", f"the body has {self._count} bytes, and {self.size} were announced")
        for given, summed in self._signed.items():
            if summed.hexdigest() != given:
                sums = {"ClientComputedContentSHA256": given, "S3ComputedContentSHA256": summed.hexdigest()}
                raise S3Error("XAmzContentSHA256Mismatch", "the body is not the one that was signed", **sums)
        if unchecked := [name for name in trailers if name.startswith(CHECKSUM) and name not in self._given]:
            raise S3Error("MalformedTrailerError", f"the trailer {unchecked[0][:50]} is not named by x-amz-trailer")
        found = {name: text_of(summed) for name, summed in self._checksums.items()}
        for name in self._given:
            for said in [each[name] for each in (self._headers, trailers) if name in each] or [""]:
                _compare(name, said, found[name])
        if "content-md5" in self._headers:
            _compare("content-md5", self._headers["content-md5"], text_of(self._md5))
        return {"etag": f'"{self._md5.hexdigest()}"', **found}


def _compare(name: str, said: str, right: str) -> None:
    if said != right:
        raise S3Error("BadDigest", f"{name} does not fit the body", ExpectedDigest=said, CalculatedDigest=right)
