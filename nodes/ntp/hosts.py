"""External servers as a topology names them, and the choice among the addresses of a name, pure."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Collection, Sequence
from typing import NamedTuple

from zactor.units import is_loopback

PORT = 123
PORT_MAX = 65_535

FORMS = "a server such as pool.example.org, time.example.org:123, 192.0.2.1 or [2001:db8::1]:123"

NAME_LENGTH_MAX = 253
"""RFC 1035, 2.3.4."""

_PARTS = re.compile(r"(?:\[(?P<six>[^\]]*:[^\]]*)\]|(?P<host>[^:\[\]]+))(?::(?P<port>[0-9]{1,5}))?")
_NAME = re.compile(r"(?:\w(?:[\w-]{0,61}\w)?\.)*(?![0-9]+\.?$)\w(?:[\w-]{0,61}\w)?\.?")


class NtpHost(NamedTuple):
    """An external server. `is_name`: `host` has to be looked up, and is no IP address."""

    host: str
    port: int
    is_name: bool

    @property
    def address(self) -> str:
        """The address for datagrams; "" for a name."""
        return "" if self.is_name else self.at(self.host)

    def at(self, ip: str) -> str:
        """Return the address for datagrams to this server's port at an IP address."""
        return f"[{ip}]:{self.port}" if ":" in ip else f"{ip}:{self.port}"

    def next_address(self, ips: Sequence[str], present: str, taken: Collection[str]) -> str:
        """Return the address after the `present` one that no other server has `taken`; "" if all are taken.

        So a name whose first address is silent gets its second, and two names of one pool get different servers.
        """
        addresses = [self.at(ip) for ip in ips]
        first = addresses.index(present) + 1 if present in addresses else 0
        return next((each for each in (*addresses[first:], *addresses[:first]) if each not in taken), "")


def parse_host(written: str) -> NtpHost | None:
    """Return the server that an entry of `hosts` means, or None if it means none."""
    text = written.removeprefix("udp://").removeprefix("ntp://")
    if ip := _ip_address(text):
        return NtpHost(ip, PORT, is_name=False)
    parts = _PARTS.fullmatch(text)
    if parts is None or not 0 < (port := int(parts["port"] or PORT)) <= PORT_MAX:
        return None
    if ip := _ip_address(parts["six"] or parts["host"]):
        return NtpHost(ip, port, is_name=False)
    name = parts["host"] or ""
    return NtpHost(name.lower(), port, is_name=True) if len(name) <= NAME_LENGTH_MAX and _NAME.fullmatch(name) else None


def is_abroad(address: str) -> bool:
    """Return whether an address such as `192.0.2.1:123` or `[::1]:123` is that of another machine."""
    return not is_loopback(address.rpartition(":")[0].strip("[]"))


def _ip_address(text: str) -> str:
    """Return an IP address in its usual form, or "" for a text that is none."""
    try:
        ip = ipaddress.ip_address(text)
    except ValueError:
        return ""
    return str(getattr(ip, "ipv4_mapped", None) or ip) if re.fullmatch(r"[\w.:%-]+", text) else ""
