"""Tells URLs from local paths, and masks the secrets in URLs. Pure.

Commands import this module at their start, so it needs nothing but `re`.
"""

from __future__ import annotations

import re

MASK = "***"

_URL = re.compile(r"([A-Za-z][\w+.-]*::)*[A-Za-z][\w+.-]*://")
"""The beginning of a URL. fsspec chains protocols by `::`."""

_PASSWORD = re.compile(r"(://[^/:\s\[]*:)(?!\d+/)(\S*)(?=@)")
"""The password in `user:password@host`. A key of S3 has slashes, so only a port with a path counts as no password."""

_PASSWORD_OF_A_WORD = re.compile(r"(\A[\w+.:-]*://[^/:\s\[]*:)(?!\d+[/\s])(.*)(?=@)")
"""The same in a text that begins with its URL, such as a word of a command line. There a password may have spaces."""

_KEY_OF_S3 = re.compile(r"(\bs3a?://[^/:\s]*:)(\S*)(?=@)")
"""A bucket has no port, so this key may begin with digits and a slash."""

_TOKEN = re.compile(r"(https?://)([^/:\s]+)(?=@)")
"""A login without a password, which is a token in HTTP."""

_QUERY_VALUE = re.compile(r"((?:://[^\s?]*\?|&)[^\s=&]*=)([^\s&]+)")
"""A value in a query, such as the signature of a signed URL."""

_SECRETS = (_PASSWORD_OF_A_WORD, _KEY_OF_S3, _PASSWORD, _TOKEN, _QUERY_VALUE)

SECRET_LENGTH_MIN = 4
"""A shorter secret is part of too many other words to be masked outside of its URL."""


def is_url(word: str) -> bool:
    """Return whether a word of a command line is a URL. A local path that looks like one is written with `./`."""
    return _URL.match(word) is not None


def is_misspelled_url(word: str) -> bool:
    """Return whether a word begins like a URL with one slash, as `pathlib` writes a URL."""
    return re.match(r"[A-Za-z][\w+.-]*:/(?!/)", word) is not None


def masked(text: str, url: str = "") -> str:
    """Return a text with `***` for the secrets of its URLs, and for each secret of `url` wherever it stands."""
    from urllib.parse import quote, unquote

    for pattern in _SECRETS if "://" in text else ():
        text = pattern.sub(rf"\1{MASK}", text)
    for found in _PASSWORD.finditer(url):  # s3fs takes all before the first slash for the name of a bucket
        user = found[1].removeprefix("://")
        if beginning := found[2].partition("/")[0]:
            text = text.replace(user + beginning, user + MASK)
    for secret in (found[2] for pattern in _SECRETS for found in pattern.finditer(url)):
        # A library may decode the secret, encode it again, or split it as a path.
        for form in (secret, unquote(secret), quote(secret, safe=""), *secret.split("/")):
            if len(form) >= SECRET_LENGTH_MIN:
                text = text.replace(form, MASK)
    return text
