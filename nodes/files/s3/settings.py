"""The settings of an S3 gateway, and their checks. A gateway that other computers can reach needs keys and TLS."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from zactor.errors import UserError
from zactor.servers.http.access import domain_of, domains_in, host_and_port, listed
from zactor.units import is_loopback as is_loopback
from zactor.values.secrets.secret import BLANK, Secret

if TYPE_CHECKING:
    from .access import AccessKey, Origins

LISTEN = "127.0.0.1:9000"
EXPIRE_AFTER_NS = 24 * 3600 * 10**9

LOCAL_DOMAINS = ("localhost", "s3.localhost")
"""The host names of every gateway. Each name below `localhost` is this computer (RFC 6761), and `s3` is no bucket."""


class S3Settings(msgspec.Struct, frozen=True):
    """The settings of the kind `files.s3`, and the flags of `zactor fs s3`. `S3Actor` explains each setting."""

    listen: str = LISTEN
    keys: Path | None = None
    certificate: Path | None = None
    private_key: Path | None = None
    expire_after: int = EXPIRE_AFTER_NS
    key_table: Secret | None = None
    origins: str | tuple[str, ...] = ()
    domains: str | tuple[str, ...] = ()
    all_users: bool = False

    @property
    def has_keys(self) -> bool:
        """Whether clients must sign their requests."""
        return self.keys is not None or self.key_table is not None

    def errors(self) -> Iterator[tuple[str, str]]:
        """Yield the name of each wrong setting, with a text that says what is expected."""
        checks = {"listen": self.address, "origins": self.pages, "domains": self.names, "key_table": self.table}
        for name, check in checks.items():
            try:
                check()
            except UserError as problem:
                yield name, str(problem)
        if self.expire_after < 10**9:
            yield "expire_after", "expected at least 1s"

    def table(self) -> dict[str, AccessKey]:
        """Parse the access keys in `key_table`, and return them by name. Raises `UserError`."""
        if self.key_table is None:
            return {}
        from .access import keys_of  # imported late: the other nodes need neither OpenSSL nor YAML

        if self.keys is not None:
            raise UserError("the settings `keys` and `key_table` cannot be used together; set one of them, not both")
        text = self.key_table.reveal()
        return {} if text == BLANK else keys_of(text, "the table of keys")

    def pages(self) -> Origins:
        """Return the origins of the web pages that may use the gateway (CORS). Raises `UserError`."""
        from .access import Origins

        origins = listed(self.origins)
        if "*" in origins and not self.has_keys:
            raise UserError(
                "cannot allow the origin * without access keys: every web page that you visit could read and "
                "delete all files"
            )
        return Origins(origins)

    def names(self) -> tuple[str, ...]:
        """Return the gateway's host names, for addresses such as `BUCKET.NAME`. Raises `UserError`."""
        found = [*LOCAL_DOMAINS, *domains_in(self.domains, "s3.example.com")]
        listened = domain_of(self.listen)
        return (*found, listened) if listened else tuple(found)

    def address(self) -> tuple[str, int]:
        """Return the host and port to listen at. Raises `UserError` if the address is malformed, or is not safe."""
        host, port = host_and_port(self.listen, LISTEN)
        if not is_loopback(host) and not (self.has_keys and self.certificate):
            raise UserError(
                f"the gateway needs keys and a certificate to listen on {host}, since other computers can reach "
                "that address. Configure S3 access keys and a TLS certificate, or listen on 127.0.0.1"
            )
        if not self.certificate and (self.private_key or self.listen.startswith("https:")):
            raise UserError("TLS needs a certificate")
        return host, port
