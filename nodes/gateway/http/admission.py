"""Admission to an HTTP gateway. It serves the holders of tokens or, without tokens, any program of its own user.

A browser is such a program, and sends the requests of foreign pages. So without tokens two rules apply. `Host` must be
a name of loopback, against DNS rebinding. And the page must be the gateway's own, or be in the setting `origins`.
"""

from __future__ import annotations

import functools
from collections.abc import Mapping
from typing import Any, TypeAlias
from urllib.parse import parse_qs

from zactor.servers import sidecar
from zactor.servers.http.tokens import hash_of_token, is_token
from zactor.servers.sidecar import GatewayClient, Rights
from zactor.system.own_users import Gate, OwnUsers, no_gate
from zactor.units import is_loopback
from zactor.values.texts.text import text_of

from ..errors import GatewayError
from .settings import WebSettings

Headers: TypeAlias = Mapping[bytes, bytes]
Query: TypeAlias = dict[str, list[str]]

KEEP_S = 600
"""Seconds for which a browser may cache the answer to a preflight."""

_WAYS = "give the gateway `tokens: true` and the caller a token (zactor key new NAME --token), or set `tokens: false`"

_OTHER_SITES = (b"cross-site", b"same-site")


def query_of(scope: Mapping[str, Any]) -> Query:
    """Return the parameters in the address of a request."""
    written = scope["query_string"]
    return parse_qs(written.decode(errors="replace"), keep_blank_values=True) if written else {}


def token_in(query: Query) -> bytes:
    """Return the token of a browser that cannot send headers, for events or a WebSocket (RFC 6750 2.3)."""
    return query.get("access_token", [""])[-1].encode()


def _hint_for_page(headers: Headers) -> str:
    """Return a hint about the `Origin` of a refused web page, to append to the error's text; "" without an origin."""
    origin = headers.get(b"origin", b"")
    if origin == b"null" and b"sec-fetch-site" not in headers:
        return "; this page hides its origin, so the gateway can recognize it only over https or at localhost"
    return f"; the origin of this page is {origin.decode('latin-1')[:100]}" if origin else ""


def is_preflight(method: str, headers: Headers) -> bool:
    """Return whether a request looks like a CORS preflight. Any program can send such a request, not only a browser."""
    return method == "OPTIONS" and b"origin" in headers and b"access-control-request-method" in headers


class WebAdmission:
    """Checks the token, the host and the origin of a caller.

    With `follows_topology` and without the setting `tokens`, callers need a token once the topology has had any token.
    """

    def __init__(self, settings: WebSettings, client: GatewayClient, *, follows_topology: bool) -> None:
        self.origins = settings.pages()
        self.needs_token = settings.is_open if settings.tokens is None else settings.tokens
        self._client = client
        self._is_open = settings.is_open
        self._domains = settings.names()
        self._is_own_host = functools.lru_cache(maxsize=64)(self._check_host)
        if follows_topology and settings.tokens is None:
            client.on_book(self._note_tokens)
            self._note_tokens()
        self._serves_all = settings.tokens is False

    def gate(self) -> Gate:
        """Return the gate that keeps other users of this computer out, as long as no token is needed."""
        if self.needs_token or self._serves_all:
            return no_gate
        own_users = OwnUsers(_WAYS, sidecar.log)
        return lambda connection: "" if self.needs_token else own_users.refusal(connection)

    def _note_tokens(self) -> None:
        self.needs_token |= any(map(is_token, self._client.book.programs))  # revoking the last token opens nothing

    def admit(self, method: str, headers: Headers, token: bytes = b"") -> str:
        """Check a caller's token, and return its hash. If no token is needed, check host and origin, and return "".

        The header `Authorization` goes before `token`. Raises `GatewayError`.
        """
        if not self.needs_token:
            self.check_local(method, headers)
            return ""
        if b"authorization" in headers:
            scheme, _, token = headers[b"authorization"].partition(b" ")
            token = text_of(token.strip(), "replace").encode() if scheme.lower() == b"bearer" else b""
        if not token:
            hint = (
                "Authorization: Bearer TOKEN; the gateway's operator can create a token with: zactor key new NAME "
                "--token"
            )
            raise GatewayError(401, "Unauthorized", f"this gateway needs the header {hint}")
        key = hash_of_token(token)
        self.rights_of(key)
        return key

    def rights_of(self, key: str) -> Rights | None:
        """Return the present rights for the hash of a token; None, for all rights, if no token is needed.

        Raises `GatewayError` (401) if the token is unknown or revoked, or is missing and needed by now.
        """
        if not key and not self.needs_token:
            return None
        rights = self._client.book.programs.get(key)
        if rights is None or not rights.granted:
            because = "this gateway needs a token from now on" if not key else "this token is unknown or was revoked"
            raise GatewayError(401, "Unauthorized", because)
        return rights

    def may_ask(self, key: str, node: str) -> bool:
        """Return whether a caller whom `admit` has let in may ask a node. Raises `GatewayError`."""
        rights = self.rights_of(key)
        return rights is None or rights.allow("ask", node)

    def check_local(self, method: str, headers: Headers) -> None:
        """Raise `GatewayError` (403) for a request with a foreign `Host`, or from a page that is not in `origins`.

        The gateway's own pages and followed links pass. A gateway that other computers can reach checks nothing here.
        """
        if self._is_open:
            return
        host = headers.get(b"host", b"localhost")
        if not self._is_own_host(host):
            text = (
                "this gateway has no tokens, so it serves only requests whose Host is 127.0.0.1, localhost, or a name "
                "in its setting `domains`"
            )
            raise GatewayError(403, "Forbidden", text)
        if b"origin" in headers or headers.get(b"sec-fetch-site") in _OTHER_SITES:
            # A person follows a link to the gateway. No page can read that answer.
            is_link = method == "GET" and b"origin" not in headers and headers.get(b"sec-fetch-dest") == b"document"
            if not (is_link or self._is_known_page(headers)):
                text = (
                    "this gateway has no tokens, so it accepts browser requests only from its own pages, and from "
                    "the origins in its setting `origins` (CORS)"
                )
                raise GatewayError(403, "Forbidden", text + _hint_for_page(headers))

    def admit_websocket(self, headers: Headers, token: bytes) -> str:
        """Like `admit`, for a WebSocket. A browser lets any page use a WebSocket, so the origin is always checked."""
        if b"origin" in headers and not self._is_known_page(headers):
            text = "this gateway opens WebSockets only for its own pages, and for the origins in its setting `origins`"
            raise GatewayError(403, "Forbidden", text + _hint_for_page(headers))
        return self.admit("GET", headers, token)

    def _is_known_page(self, headers: Headers) -> bool:
        """Return whether a request comes from a page of the gateway itself, or of `origins`."""
        # No page can set this header. With the referrer policy `no-referrer`, the `Origin` of a form is only `null`.
        site = headers.get(b"sec-fetch-site")
        origin = headers.get(b"origin", b"")
        if site == b"same-origin" or self.origins.allows(origin.decode("latin-1")):
            return True
        if site in _OTHER_SITES:
            return False
        # A proxy may have put the gateway's address into `Host`.
        named = origin.partition(b"://")[2].lower()
        return named == headers.get(b"host", b"localhost").lower() or named.decode("latin-1") in self._domains

    def _check_host(self, header: bytes) -> bool:
        text = header.decode("latin-1").lower()
        host = text[1:].partition("]")[0] if text[:1] == "[" else text.partition(":")[0].removesuffix(".")
        return is_loopback(host) or host.endswith(".localhost") or host in self._domains

    def cors(self, headers: Headers) -> bytes:
        """Return the CORS header lines for an answer. `vary` keeps a cache from giving one page another's answer."""
        origin = headers.get(b"origin", b"")
        if not origin or not self.origins.allows(origin.decode("latin-1")):
            return b"vary: Origin\r\n"
        exposed = b"Zactor-Message-Id, Retry-After, Preference-Applied, WWW-Authenticate"
        return b"vary: Origin\r\naccess-control-allow-origin: %b\r\naccess-control-expose-headers: %b\r\n" % (
            origin,
            exposed,
        )

    def preflight(self, headers: Headers) -> bytes:
        """Return the further header lines for the answer to a preflight. Raises `GatewayError` for a foreign page."""
        origin = headers[b"origin"].decode("latin-1")
        if not self.origins.allows(origin):
            text = f"CORS is not enabled for {origin[:200]}: add it to the setting `origins` of the gateway"
            raise GatewayError(403, "Forbidden", text)
        lines = b"access-control-allow-methods: GET, POST\r\naccess-control-max-age: %d\r\n" % KEEP_S
        if b"access-control-request-headers" in headers:
            lines += b"access-control-allow-headers: %b\r\n" % headers[b"access-control-request-headers"]
        if b"access-control-request-private-network" in headers:
            lines += b"access-control-allow-private-network: true\r\n"
        return lines
