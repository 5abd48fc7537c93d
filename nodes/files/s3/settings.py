"""The settings of a door, and the rule for where it may listen."""

from __future__ import annotations

import ipaddress
import re
from pathlib import Path

import msgspec

from zactor.errors import UserError

LISTEN = "127.0.0.1:9000"
EXPIRE_AFTER_NS = 24 * 3600 * 10**9

_ADDRESS = re.compile(r"(?:https?://)?(?:\[([0-9A-Fa-f:.]+)\]|([A-Za-z0-9_.-]+)):([0-9]{1,5})/?")


class DoorSettings(msgspec.Struct, frozen=True):
    """The settings of `files.s3`, and the flags of `zactor fs s3`."""

    listen: str = LISTEN
    keys: Path | None = None
    certificate: Path | None = None
    private_key: Path | None = None
    expire_after: int = EXPIRE_AFTER_NS

    def address(self) -> tuple[str, int]:
        """Return host and port. Raises `UserError` for an address that is none, or is not safe with these settings."""
        matched = _ADDRESS.fullmatch(self.listen.strip())
        if matched is None or int(matched[3]) > 65_535:
            raise UserError(f"expected an address such as {LISTEN}, found {self.listen!r}")
        host = matched[1] or matched[2]
        if not is_loopback(host) and not (self.keys and self.certificate):
            raise UserError(f"other computers can reach {host}, so the door needs keys and a certificate")
        if not self.certificate and (self.private_key or self.listen.startswith("https:")):
            raise UserError("TLS needs a certificate")
        return host, int(matched[3])


def is_loopback(host: str) -> bool:
    """Return whether only this computer reaches an address."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
