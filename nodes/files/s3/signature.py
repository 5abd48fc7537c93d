"""Signatures of requests, in a header or in a presigned address: AWS Signature Version 4, and Version 2."""

from __future__ import annotations

import base64
import hashlib
import hmac
import re
from collections.abc import Callable
from datetime import UTC, datetime
from functools import lru_cache
from urllib.parse import quote, unquote_to_bytes

from .errors import S3Error
from .head import RequestHead, number_of, seconds_of

V4 = "AWS4-HMAC-SHA256"
UNSIGNED = "UNSIGNED-PAYLOAD"
NOTHING = hashlib.sha256().hexdigest()

SKEW_S = 15 * 60
EXPIRES_S_MAX = 7 * 24 * 3600

SIGNED_BY_V2 = (
    "delete",
    "location",
    "partNumber",
    "tagging",
    "uploadId",
    "uploads",
    "versionId",
    "versioning",
    "versions",
)
"""The parameters of our calls that Version 2 signs, beside `response-*`."""

_LAST_S = 253_402_300_799  # the end of the year 9999

_HEADER = re.compile(rf"{V4} +Credential=([^, ]+), *SignedHeaders=([^, ]+), *Signature=(\w+)")
_CREDENTIAL = re.compile(r"([^/]+)/([0-9]{8}/[^/]{0,64}/s3/aws4_request)")
_MOMENT = re.compile(r"[0-9]{8}T[0-9]{6}Z")

Secrets = Callable[[str], str]
"""A function that returns the secret of a key's name, or raises `S3Error`."""


class Chain:
    """The signatures of a request's head, chunks and trailer. Each covers the one before."""

    def __init__(self, secret: str, moment: str, scope: str) -> None:
        self._key = _signing_key(secret, scope)
        self._about = (moment, scope)
        self._last: tuple[str, ...] = ()

    def check(self, given: str, suffix: str, *digests: str) -> None:
        """Check the next signature. Raises `S3Error`."""
        text = "\n".join((V4 + suffix, *self._about, *self._last, *digests))
        _compare(given, hmac.digest(self._key, text.encode(), "sha256").hex(), signed=text)
        self._last = (given,)


def verified(head: RequestHead, secrets: Secrets, now_s: float) -> tuple[str, Chain | None]:
    """Return the name of the key that has signed a request, and the chain for its body. Raises `S3Error`."""
    header, query = head.headers.get("authorization", ""), head.query
    if header.startswith("AWS "):
        name, _, given = header[4:].rpartition(":")
        _check_clock(seconds_of(head.headers.get("x-amz-date") or head.headers.get("date", "")), now_s)
        _check_v2(head, secrets(name), "" if "x-amz-date" in head.headers else head.headers["date"], given)
        return name, None
    if header:
        matched = _HEADER.fullmatch(header)
        if matched is None or "x-amz-content-sha256" not in head.headers:
            raise S3Error("AuthorizationHeaderMalformed", f"expected a signature of {V4}, and x-amz-content-sha256")
        moment = head.headers.get("x-amz-date", "")
        _check_clock(_seconds(moment), now_s)
        return _check_v4(head, secrets, moment, *matched.groups())
    if query.get("X-Amz-Algorithm") == V4:
        moment, *rest = (
            query.get(f"X-Amz-{each}", "") for each in ("Date", "Credential", "SignedHeaders", "Signature")
        )
        signed_s = _seconds(moment)
        if signed_s is None or signed_s > now_s:
            _check_clock(signed_s, now_s)
        _check_end(
            (signed_s or 0) + min(EXPIRES_S_MAX, number_of(query.get("X-Amz-Expires", ""), "X-Amz-Expires")), now_s
        )
        return _check_v4(head, secrets, moment, *rest)
    if "AWSAccessKeyId" in query:
        _check_end(number_of(query.get("Expires", ""), "Expires"), now_s)
        _check_v2(head, secrets(query["AWSAccessKeyId"]), query["Expires"], query.get("Signature", ""))
        return query["AWSAccessKeyId"], None
    raise S3Error("AccessDenied", "this gateway has keys, and the request is not signed")


def in_address(head: RequestHead) -> dict[str, str]:
    """Return the headers that a presigned address carries as parameters."""
    return {
        name.lower(): value.encode().decode("latin-1")
        for name, value in head.query.items()
        if name[:6].lower() == "x-amz-"
    }


def _check_v4(
    head: RequestHead, secrets: Secrets, moment: str, credential: str, names: str, given: str
) -> tuple[str, Chain]:
    matched, signed = _CREDENTIAL.fullmatch(credential), names.split(";")
    if matched is None or matched[2][:8] != moment[:8]:
        raise S3Error("AuthorizationHeaderMalformed", "expected a credential such as KEY/DAY/REGION/s3/aws4_request")
    if unsigned := [name for name in head.headers if (name[:6] == "x-amz-" or name == "host") and name not in signed]:
        raise S3Error("AccessDenied", f"the header {unsigned[0]} is not signed", HeadersNotSigned=", ".join(unsigned))
    query = sorted(
        (quote(name, ""), quote(value, ""))
        for name, value in head.pairs or head.query.items()
        if name != "X-Amz-Signature"
    )
    lines = (
        head.method,
        quote(unquote_to_bytes(head.path)),
        "&".join(map("=".join, query)),
        "".join(f"{name}:{_trimmed(head.headers.get(name, ''))}\n" for name in signed),
        names,
        head.headers.get("x-amz-content-sha256", UNSIGNED),
    )
    chain = Chain(secrets(matched[1]), moment, matched[2])
    chain.check(given, "", hashlib.sha256("\n".join(lines).encode("latin-1", "replace")).hexdigest())
    return matched[1], chain


def _trimmed(value: str) -> str:
    return re.sub("[ \t]+", " ", value) if "  " in value or "\t" in value else value


def _check_v2(head: RequestHead, secret: str, date: str, given: str) -> None:
    headers = in_address(head) | head.headers
    own = [f"{name}:{value}" for name, value in sorted(headers.items()) if name.startswith("x-amz-")]
    query = [
        (name, value) for name, value in head.query.items() if name in SIGNED_BY_V2 or name.startswith("response-")
    ]
    rest = "&".join(f"{name}={value}" if value else name for name, value in sorted(query))
    lines = "\n".join((head.method, headers.get("content-md5", ""), headers.get("content-type", ""), date, *own, ""))
    # Some clients sign a bucket with a slash behind it, and send it without.
    whole = f"/{head.bucket}{head.path}" if head.is_hosted else head.path
    paths = [whole] if head.key or whole.endswith("/") else [whole, f"{whole}/"]
    texts = [lines.encode("latin-1", "replace") + (f"{path}?{rest}" if rest else path).encode() for path in paths]
    _compare(
        given,
        *(base64.b64encode(hmac.digest(secret.encode(), text, "sha1")).decode() for text in texts),
        signed=texts[0].decode(errors="replace"),
    )


def _compare(given: str, *right: str, signed: str) -> None:
    if not any(hmac.compare_digest(given.encode(), each.encode()) for each in right):
        text = "the signature is wrong: check the secret of the key"
        raise S3Error("SignatureDoesNotMatch", text, StringToSign=signed, SignatureProvided=given)


def _check_clock(signed_s: float | None, now_s: float) -> None:
    if signed_s is None:
        raise S3Error("AccessDenied", "the request has no valid date")
    if abs(signed_s - now_s) > SKEW_S:
        raise S3Error(
            "RequestTimeTooSkewed",
            f"the client's clock is {abs(signed_s - now_s) / 60:.0f} minutes off; set it",
            RequestTime=_written(signed_s),
            ServerTime=_written(now_s),
            MaxAllowedSkewMilliseconds=SKEW_S * 1000,
        )


def _check_end(end_s: float, now_s: float) -> None:
    if end_s < now_s:
        text = "Request has expired: ask for a new presigned address"  # clients look for the first words
        raise S3Error("AccessDenied", text, Expires=_written(end_s), ServerTime=_written(now_s))


def _written(time_s: float) -> str:
    return f"{datetime.fromtimestamp(min(max(0, time_s), _LAST_S), UTC):%Y-%m-%dT%H:%M:%SZ}"


def _seconds(moment: str) -> float | None:
    try:
        return datetime.fromisoformat(moment).timestamp() if _MOMENT.fullmatch(moment) else None
    except ValueError:
        return None


@lru_cache(256)
def _signing_key(secret: str, scope: str) -> bytes:
    key = f"AWS4{secret}".encode()
    for part in scope.split("/"):
        key = hmac.digest(key, part.encode(), "sha256")
    return key
