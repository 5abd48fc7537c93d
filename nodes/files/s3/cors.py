"""Pages in browsers: the origins that may use a gateway, and the headers that allow it (Fetch standard, CORS)."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from zactor.errors import UserError

from .errors import S3Error

METHODS = ("GET", "HEAD", "PUT", "POST", "DELETE")

KEEP_S = 600
"""Seconds for which a browser need not ask again."""

_ORIGIN = re.compile(r"([a-z][a-z0-9+.-]*)://((?:\*\.)?[a-z0-9_.-]+|\[[0-9a-f:.]+\])(:[0-9]{1,5}|:\*)?/?")
_USUAL_PORTS = {("http", ":80"), ("https", ":443")}


class Origins:
    """The setting `origins`: such as `https://app.example`, `https://*.example`, `http://localhost:*`, or `*`.

    Raises `UserError` for a text that is no origin.
    """

    def __init__(self, origins: Iterable[str]) -> None:
        patterns = [_pattern(each) for each in origins]
        self._allowed = re.compile("|".join(patterns)) if patterns else None

    def allows(self, origin: str) -> bool:
        """Return whether a page of this origin may use the gateway."""
        return self._allowed is not None and self._allowed.fullmatch(origin.lower()) is not None

    def headers(self, asked: Mapping[str, str]) -> dict[str, str]:
        """Return the headers of any answer to a request. A cache must not give one page the answer to another."""
        if self._allowed is None:
            return {}
        if "origin" not in asked or not self.allows(asked["origin"]):
            return {"vary": "Origin"}
        return {"vary": "Origin", "access-control-allow-origin": asked["origin"]}

    def preflight(self, asked: Mapping[str, str]) -> dict[str, str]:
        """Return the further headers of the answer to OPTIONS. Raises `S3Error`."""
        if "origin" not in asked or "access-control-request-method" not in asked:
            raise S3Error("BadRequest", "OPTIONS is for CORS, and needs Origin and Access-Control-Request-Method")
        origin, method = asked["origin"], asked["access-control-request-method"]
        if not self.allows(origin):
            text = f"CORS is not enabled for {origin}: add it to the setting `origins` of the gateway"
            raise S3Error("AccessForbidden", text, Method=method)
        if method not in METHODS:
            raise S3Error("AccessForbidden", f"CORS is enabled for {', '.join(METHODS)}", Method=method)
        found = {
            "vary": "Origin, Access-Control-Request-Headers, Access-Control-Request-Method",
            "access-control-allow-methods": ", ".join(METHODS),
            "access-control-max-age": str(KEEP_S),
        }
        if "access-control-request-headers" in asked:
            found["access-control-allow-headers"] = asked["access-control-request-headers"]
        if "access-control-request-private-network" in asked:
            found["access-control-allow-private-network"] = "true"
        return found


def _pattern(origin: str) -> str:
    """Return a regular expression for the forms in which browsers write this origin."""
    if origin.strip() == "*":
        return ".+"
    matched = _ORIGIN.fullmatch(origin.strip().lower())
    if matched is None:
        raise UserError(f"expected origins such as https://app.example or http://localhost:3000, found {origin!r}")
    scheme, host, port = matched.groups("")
    port = "(?::[0-9]+)?" if port == ":*" else "" if (scheme, port) in _USUAL_PORTS else port
    return re.escape(f"{scheme}://{host}").replace(r"\*", "[a-z0-9_.-]+") + port
