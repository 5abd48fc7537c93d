"""The settings that `gateway.http` and `gateway.asgi` share, and the rules for where they may listen."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, ClassVar

from zactor.errors import UserError
from zactor.servers.http.access import AllowedOrigins, domains_in, host_and_port, listed
from zactor.units import is_loopback

LISTEN = "127.0.0.1:8000"


class WebSettings:
    """The settings for where a gateway listens, and who may call it. The actors of both kinds inherit them."""

    listen: str = LISTEN
    certificate: Path | None = None
    private_key: Path | None = None
    tokens: bool | None = None
    origins: str | tuple[str, ...] = ()
    domains: str | tuple[str, ...] = ()

    secret_files: ClassVar[tuple[str, ...]] = ("certificate", "private_key")

    @staticmethod
    def among(settings: Mapping[str, Any]) -> WebSettings:
        """Return a `WebSettings` with the values of a node's settings, for checks before the node has an actor."""
        taken = WebSettings()
        vars(taken).update(settings)
        return taken

    def errors(self, *, checks_own_rights: bool) -> Iterator[tuple[str, str]]:
        """Yield name and error text of each wrong setting. With `checks_own_rights`, the app may do without tokens."""
        for name, check in {"listen": self.address, "origins": self.pages, "domains": self.names}.items():
            try:
                check()
            except UserError as problem:
                yield name, str(problem)
                return
        if self.is_open and self.tokens is False and not checks_own_rights:
            yield "tokens", f"other computers can reach {self.listen}, so callers need tokens: remove this setting"
        if "*" in listed(self.origins) and not (self.is_open or self.tokens or checks_own_rights):
            yield (
                "origins",
                (
                    "if the origin * is allowed without `tokens: true`, every web page that you visit could call "
                    "your nodes"
                ),
            )

    @property
    def is_open(self) -> bool:
        """Whether other computers can reach the gateway."""
        return not is_loopback(host_and_port(self.listen, LISTEN)[0])

    def address(self) -> tuple[str, int]:
        """Return host and port. Raises `UserError` for a malformed address, or an unsafe one without TLS."""
        host, port = host_and_port(self.listen, LISTEN)
        if self.certificate is None and not is_loopback(host):
            hint = "set `certificate` and `private_key`, and make tokens with: zactor key new NAME --token"
            raise UserError(f"other computers can reach {host}, so the gateway needs TLS and tokens: {hint}")
        if self.certificate is None and (self.private_key or self.listen.strip().startswith("https:")):
            raise UserError("TLS needs a certificate")
        return host, port

    def pages(self) -> AllowedOrigins:
        """Return the origins of the pages that may call the gateway. Raises `UserError`."""
        return AllowedOrigins(listed(self.origins))

    def names(self) -> list[str]:
        """Return the host names in the setting `domains`. Raises `UserError`."""
        return domains_in(self.domains, "api.example.com")
