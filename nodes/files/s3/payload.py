"""The body of an S3 request: decoded from `aws-chunked`, and verified against all that the client has announced.

A client may announce a size, an MD5, a signed SHA-256, and checksums in headers or in a trailer behind the body. The
body flows to the file servers while it is hashed. `Payload.end` compares before the commit, so a wrong body makes no
object.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Iterator, Mapping

from .checksums import CHECKSUM, CHECKSUMS, checksum_of_empty, new_hasher, text_of
from .errors import S3Error
from .head import number_of
from .signature import EMPTY_SHA256, UNSIGNED, V4, SignatureChain

STREAMS = (f"STREAMING-{UNSIGNED}-TRAILER", f"STREAMING-{V4}-PAYLOAD", f"STREAMING-{V4}-PAYLOAD-TRAILER")
"""The values of `x-amz-content-sha256` which say that the body is `aws-chunked`."""

LINE_BYTES_MAX = 256
TRAILERS_MAX = 8

_CHUNK = re.compile(r"(?P<size>[0-9a-fA-F]{1,12})(?:;chunk-signature=(?P<signature>[0-9a-f]{64}))?")
_SHA256 = re.compile(r"[0-9a-fA-F]{64}")
_MD5 = re.compile(r"[A-Za-z0-9+/]{22}==")
_BASE64 = re.compile(r"[A-Za-z0-9+/]+={0,2}")


class AwsChunkedDecoder:
    """Decodes an `aws-chunked` body, and verifies the signature of each chunk if it has a `chain`.

    Each chunk is a line with its size, that many bytes, and a line end. The trailers follow a chunk of size 0.
    """

    def __init__(self, chain: SignatureChain | None) -> None:
        self._chain = chain
        self._line = b""  # the line that is being read
        self._left = 0  # the bytes of the present chunk that are still to come
        self._signature: str | None = None  # of the present chunk; "" if unsigned, and None between chunks
        self._hash = hashlib.sha256()
        self._trailers: list[str] | None = None  # None before the last chunk

    def feed(self, piece: bytes) -> Iterator[bytes]:
        """Decode the next raw bytes of the body, and yield the content in them. Raises `S3Error`."""
        at = 0
        while at < len(piece):
            if self._left:
                content = piece[at : at + self._left]
                at += len(content)
                self._left -= len(content)
                if self._chain is not None:
                    self._hash.update(content)
                yield content
                continue
            newline = piece.find(b"\n", at)
            end = len(piece) if newline < 0 else newline + 1
            self._line += piece[at:end]
            at = end
            if len(self._line) > LINE_BYTES_MAX or len(self._trailers or ()) > TRAILERS_MAX:
                raise S3Error(
                    "IncompleteBody", "cannot decode the body as aws-chunked: a line or the trailer is too long"
                )
            if self._line.endswith(b"\n"):
                line = self._line.rstrip(b"\r\n").decode("latin-1")
                self._line = b""
                self._on_line(line)

    def _on_line(self, line: str) -> None:
        if self._trailers is not None:
            self._trailers.append(line)
        elif self._signature is not None and not line:
            self._end_chunk()
        elif self._signature is None and (matched := _CHUNK.fullmatch(line)):
            self._left = int(matched["size"], 16)
            self._signature = matched["signature"] or ""
            if not self._left:
                self._end_chunk()
                self._trailers = []
        else:
            raise S3Error("IncompleteBody", "a chunk of the body does not have the size that its chunk header states")

    def _end_chunk(self) -> None:
        if self._chain is not None:
            self._chain.check(self._signature or "", "-PAYLOAD", EMPTY_SHA256, self._hash.hexdigest())
        self._signature = None
        self._hash = hashlib.sha256()

    def trailers(self) -> dict[str, str]:
        """Verify and return the trailers by name. Call this at the end of the body. Raises `S3Error`."""
        if self._trailers is None:
            raise S3Error("IncompleteBody", "the body ends before its last chunk")
        # The last trailer may lack its line end, and is then still in `_line`.
        lines = [line.partition(":") for line in (*self._trailers, self._line.decode("latin-1")) if line]
        found = {name.lower(): value.strip() for name, _, value in lines}
        given = found.pop("x-amz-trailer-signature", "")
        if self._chain is not None and found:
            text = "".join(f"{name}:{value}\n" for name, value in sorted(found.items()))
            self._chain.check(given, "-TRAILER", hashlib.sha256(text.encode()).hexdigest())
        return found


class Payload:
    """Decodes and verifies the body of one request. Each method raises `S3Error` for a wrong body.

    Pass each raw piece to `content`, and the result to `add`. Call `end` after the last piece. `also` names checksums
    that are computed even if the client gives none.
    """

    def __init__(self, headers: Mapping[str, str], chain: SignatureChain | None, also: Iterable[str] = ()) -> None:
        form = headers.get("x-amz-content-sha256", UNSIGNED)  # a hash of the body, or a word for how it is sent
        trailer = headers.get("x-amz-trailer", "").lower()
        if form != UNSIGNED and form not in STREAMS and not _SHA256.fullmatch(form):
            raise S3Error(
                "InvalidArgument", f"x-amz-content-sha256: {form[:70]!r} is not a SHA-256 hash or a supported keyword"
            )
        if trailer and trailer not in CHECKSUMS:
            raise S3Error("NotImplemented", f"the trailer {trailer} is not supported", Header=trailer)
        if "content-md5" in headers and not _MD5.fullmatch(headers["content-md5"]):
            raise S3Error("InvalidDigest", "Content-MD5: expected 16 bytes in Base64")
        is_framed = "x-amz-decoded-content-length" in headers and "aws-chunked" in headers.get("content-encoding", "")
        is_chunked = form in STREAMS or bool(trailer) or is_framed
        self._decoder = AwsChunkedDecoder(chain if V4 in form else None) if is_chunked else None
        length = "x-amz-decoded-content-length" if is_chunked else "content-length"
        self.size = number_of(headers[length], length) if length in headers else None
        self._received = 0
        self._headers = headers
        self._md5 = hashlib.md5(usedforsecurity=False)
        # By the announced SHA-256. No other `form` that has passed the check has its length.
        self._signed_hashers = {form.lower(): hashlib.sha256()} if len(form) == len(EMPTY_SHA256) else {}
        self._announced = [name for name in CHECKSUMS if name in headers or name == trailer]
        self._hashers = {name: new_hasher(name) for name in (*self._announced, *also)}
        for name in self._announced:
            if name not in headers:
                continue
            example = checksum_of_empty(name)
            if not _BASE64.fullmatch(headers[name]) or len(headers[name]) != len(example):
                raise S3Error("InvalidRequest", f"{name}: expected a checksum in Base64, such as {example}")

    def content(self, piece: bytes) -> bytes:
        """Decode the next raw bytes of the body, and return the content in them."""
        content = piece if self._decoder is None else b"".join(self._decoder.feed(piece))
        self._received += len(content)
        if self.size is not None and self._received > self.size:
            raise S3Error(
                "IncompleteBody", f"the body is longer than the {self.size} bytes that the request's headers announced"
            )
        return content

    def add(self, content: bytes) -> None:
        """Add decoded content to all hashes. This takes most of a put's time, and may run in a thread."""
        for each in (self._md5, *self._signed_hashers.values(), *self._hashers.values()):
            each.update(content)

    def end(self) -> dict[str, str]:
        """Compare the size and all hashes with the announced values. Return the ETag and the checksums, by header."""
        trailers = {} if self._decoder is None else self._decoder.trailers()
        if self.size not in (None, self._received):
            raise S3Error(
                "IncompleteBody",
                f"the body has {self._received} bytes, but the request's headers announced {self.size}",
            )
        for given, hasher in self._signed_hashers.items():
            if hasher.hexdigest() != given:
                sums = {"ClientComputedContentSHA256": given, "S3ComputedContentSHA256": hasher.hexdigest()}
                raise S3Error("XAmzContentSHA256Mismatch", "the body does not match x-amz-content-sha256", **sums)
        if unchecked := [name for name in trailers if name.startswith(CHECKSUM) and name not in self._announced]:
            raise S3Error("MalformedTrailerError", f"the trailer {unchecked[0][:50]} is not listed in x-amz-trailer")
        found = {name: text_of(hasher) for name, hasher in self._hashers.items()}
        for name in self._announced:
            # A trailer that was announced and has not come is compared as "", and fails.
            for announced in [each[name] for each in (self._headers, trailers) if name in each] or [""]:
                _compare(name, announced, found[name])
        if "content-md5" in self._headers:
            _compare("content-md5", self._headers["content-md5"], text_of(self._md5))
        return {"etag": f'"{self._md5.hexdigest()}"', **found}


def _compare(name: str, announced: str, right: str) -> None:
    if announced != right:
        raise S3Error("BadDigest", f"{name} does not match the body", ExpectedDigest=announced, CalculatedDigest=right)
