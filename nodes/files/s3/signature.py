"""Verifies the signature of an S3 request: AWS Signature Version 4 or 2, in a header or in a presigned address.

The client never sends its secret. The client writes the request in a canonical form, and sends an HMAC of that text.
The gateway builds the same text, and compares its own HMAC. The signed time limits how long a copied request can be
used. Read `verify` first.
"""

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
EMPTY_SHA256 = hashlib.sha256().hexdigest()

SKEW_S = 15 * 60
"""The most seconds by which the time of a signature may differ from the gateway's clock, as at AWS."""
EXPIRES_S_MAX = 7 * 24 * 3600
"""The longest life of a presigned address of Version 4, as at AWS."""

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
"""The parameters of the served calls that Version 2 signs, besides `response-*`."""

_LAST_S = 253_402_300_799  # the end of the year 9999

_HEADER = re.compile(rf"{V4} +Credential=([^, ]+), *SignedHeaders=([^, ]+), *Signature=(\w+)")
_CREDENTIAL = re.compile(r"(?P<key>[^/]+)/(?P<scope>(?P<day>[0-9]{8})/[^/]{0,64}/s3/aws4_request)")
_TIMESTAMP = re.compile(r"[0-9]{8}T[0-9]{6}Z")

Secrets = Callable[[str], str]
"""A function that gets the name of an access key, and returns its secret or raises `S3Error`."""


class SignatureChain:
    """Verifies the Version 4 signatures of one request: of its head, of each chunk of its body, and of its trailer.

    Each signature covers the signature before it, so chunks cannot be dropped or reordered.
    """

    def __init__(self, secret: str, moment: str, scope: str) -> None:
        self._key = _signing_key(secret, scope)
        self._timestamp = moment
        self._scope = scope
        self._previous: tuple[str, ...] = ()  # the last signature; none before the head

    def check(self, given: str, suffix: str, *digests: str) -> None:
        """Verify the next signature over `digests`. `suffix` extends the algorithm's name. Raises `S3Error`."""
        text = "\n".join((V4 + suffix, self._timestamp, self._scope, *self._previous, *digests))
        _compare(given, hmac.digest(self._key, text.encode(), "sha256").hex(), signed=text)
        self._previous = (given,)


def verify(head: RequestHead, secrets: Secrets, now_s: float) -> tuple[str, SignatureChain | None]:
    """Verify the signature and the time of a request. Raises `S3Error`.

    Returns the name of the access key, and for Version 4 the chain that verifies the chunks of the body.
    """
    header = head.headers.get("authorization", "")
    query = head.query
    if header.startswith("AWS "):  # Version 2 in a header
        name, _, given = header.removeprefix("AWS ").rpartition(":")
        _check_clock(seconds_of(head.headers.get("x-amz-date") or head.headers.get("date", "")), now_s)
        _check_v2(head, secrets(name), "" if "x-amz-date" in head.headers else head.headers["date"], given)
        return name, None
    if header:  # Version 4 in a header
        matched = _HEADER.fullmatch(header)
        if matched is None or "x-amz-content-sha256" not in head.headers:
            raise S3Error(
                "AuthorizationHeaderMalformed",
                f"the request needs an Authorization header with a well-formed {V4} signature, and also the "
                "header x-amz-content-sha256",
            )
        timestamp = head.headers.get("x-amz-date", "")
        _check_clock(_parse_time(timestamp), now_s)
        return _check_v4(head, secrets, timestamp, *matched.groups())
    if query.get("X-Amz-Algorithm") == V4:  # Version 4 in a presigned address
        timestamp = query.get("X-Amz-Date", "")
        signed_s = _parse_time(timestamp)
        if signed_s is None or signed_s > now_s:  # an old address is fine until it expires
            _check_clock(signed_s, now_s)
        life_s = min(EXPIRES_S_MAX, number_of(query.get("X-Amz-Expires", ""), "X-Amz-Expires"))
        _check_not_expired((signed_s or 0) + life_s, now_s)
        credential = query.get("X-Amz-Credential", "")
        header_names = query.get("X-Amz-SignedHeaders", "")
        return _check_v4(head, secrets, timestamp, credential, header_names, query.get("X-Amz-Signature", ""))
    if "AWSAccessKeyId" in query:  # Version 2 in a presigned address
        _check_not_expired(number_of(query.get("Expires", ""), "Expires"), now_s)
        _check_v2(head, secrets(query["AWSAccessKeyId"]), query["Expires"], query.get("Signature", ""))
        return query["AWSAccessKeyId"], None
    raise S3Error("AccessDenied", "the request is not signed; this gateway requires an access key")


def presigned_headers(head: RequestHead) -> dict[str, str]:
    """Return the `x-amz-*` headers that a presigned address carries as parameters."""
    return {
        name.lower(): value.encode().decode("latin-1")
        for name, value in head.query.items()
        if name[:6].lower() == "x-amz-"
    }


def _check_v4(
    head: RequestHead, secrets: Secrets, timestamp: str, credential: str, header_names: str, given: str
) -> tuple[str, SignatureChain]:
    """Verify the Version 4 signature `given` of a request's head. `header_names` lists the signed headers.

    Return the name of the access key, and the chain that verifies the body. Raises `S3Error`.
    """
    matched = _CREDENTIAL.fullmatch(credential)
    if matched is None or matched["day"] != timestamp[:8]:
        raise S3Error(
            "AuthorizationHeaderMalformed",
            "the signature's credential must have the form ACCESS_KEY/YYYYMMDD/REGION/s3/aws4_request, with "
            "the date of the request",
        )
    signed = header_names.split(";")
    unsigned = [name for name in head.headers if (name.startswith("x-amz-") or name == "host") and name not in signed]
    if unsigned:
        raise S3Error("AccessDenied", f"the header {unsigned[0]} is not signed", HeadersNotSigned=", ".join(unsigned))
    query = sorted(
        (quote(name, ""), quote(value, ""))
        for name, value in head.pairs or head.query.items()
        if name != "X-Amz-Signature"
    )
    canonical_request = (
        head.method,
        quote(unquote_to_bytes(head.path)),
        "&".join(map("=".join, query)),
        "".join(f"{name}:{_trimmed(head.headers.get(name, ''))}\n" for name in signed),
        header_names,
        head.headers.get("x-amz-content-sha256", UNSIGNED),
    )
    chain = SignatureChain(secrets(matched["key"]), timestamp, matched["scope"])
    chain.check(given, "", hashlib.sha256("\n".join(canonical_request).encode("latin-1", "replace")).hexdigest())
    return matched["key"], chain


def _trimmed(value: str) -> str:
    return re.sub("[ \t]+", " ", value) if "  " in value or "\t" in value else value


def _check_v2(head: RequestHead, secret: str, date: str, given: str) -> None:
    """Verify the Version 2 signature `given`. `date` is the signed line with the date or the time of expiry."""
    headers = presigned_headers(head) | head.headers
    amz_headers = [f"{name}:{value}" for name, value in sorted(headers.items()) if name.startswith("x-amz-")]
    query = [
        (name, value) for name, value in head.query.items() if name in SIGNED_BY_V2 or name.startswith("response-")
    ]
    parameters = "&".join(f"{name}={value}" if value else name for name, value in sorted(query))
    lines = "\n".join(
        (head.method, headers.get("content-md5", ""), headers.get("content-type", ""), date, *amz_headers, "")
    )
    # Some clients sign a bucket with a slash at the end, but send the path without the slash.
    resource = f"/{head.bucket}{head.path}" if head.is_hosted else head.path
    paths = [resource] if head.key or resource.endswith("/") else [resource, f"{resource}/"]
    texts = [
        lines.encode("latin-1", "replace") + (f"{path}?{parameters}" if parameters else path).encode() for path in paths
    ]
    _compare(
        given,
        *(base64.b64encode(hmac.digest(secret.encode(), text, "sha1")).decode() for text in texts),
        signed=texts[0].decode(errors="replace"),
    )


def _compare(given: str, *right: str, signed: str) -> None:
    """Raise `SignatureDoesNotMatch` unless `given` is one of the right signatures. Compare in constant time."""
    if not any(hmac.compare_digest(given.encode(), each.encode()) for each in right):
        text = "the signature is wrong: check the secret of the key"
        raise S3Error("SignatureDoesNotMatch", text, StringToSign=signed, SignatureProvided=given)


def _check_clock(signed_s: float | None, now_s: float) -> None:
    if signed_s is None:
        raise S3Error("AccessDenied", "the request has no valid date")
    if abs(signed_s - now_s) > SKEW_S:
        raise S3Error(
            "RequestTimeTooSkewed",
            f"the client's clock is {abs(signed_s - now_s) / 60:.0f} minutes off; set it to the correct time",
            RequestTime=_format_time(signed_s),
            ServerTime=_format_time(now_s),
            MaxAllowedSkewMilliseconds=SKEW_S * 1000,
        )


def _check_not_expired(end_s: float, now_s: float) -> None:
    if end_s < now_s:
        text = "Request has expired: ask for a new presigned address"  # clients look for the first words
        raise S3Error("AccessDenied", text, Expires=_format_time(end_s), ServerTime=_format_time(now_s))


def _format_time(time_s: float) -> str:
    return f"{datetime.fromtimestamp(min(max(0, time_s), _LAST_S), UTC):%Y-%m-%dT%H:%M:%SZ}"


def _parse_time(timestamp: str) -> float | None:
    try:
        return datetime.fromisoformat(timestamp).timestamp() if _TIMESTAMP.fullmatch(timestamp) else None
    except ValueError:
        return None


@lru_cache(256)
def _signing_key(secret: str, scope: str) -> bytes:
    """Derive the key of Version 4 from a secret: one HMAC for each part of the scope `DAY/REGION/s3/aws4_request`."""
    key = f"AWS4{secret}".encode()
    for part in scope.split("/"):
        key = hmac.digest(key, part.encode(), "sha256")
    return key
