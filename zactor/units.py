"""Sizes, durations and local addresses as people write them: `2GiB` and `100ms` in files, and integers in code.

An actor annotates a setting with `ByteSize` or `Duration`, and computes with integers: bytes and nanoseconds. The
reader of a topology finds the `Unit` in the annotation, and the unit parses the written value.

A size may be a bare number, which can only mean bytes. A duration may not, since `5` means seconds to one reader and
milliseconds to the next.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import timedelta
from fractions import Fraction
from typing import Annotated, Any, NamedTuple, TypeAlias

from zactor.errors import UserError, is_from_caller, place_of_caller

SIZE_BYTES = {
    "TiB": 1 << 40,
    "GiB": 1 << 30,
    "MiB": 1 << 20,
    "KiB": 1 << 10,
    "TB": 10**12,
    "GB": 10**9,
    "MB": 10**6,
    "kB": 10**3,
    "KB": 10**3,
    "B": 1,
}
DURATION_NS = {
    "d": 86_400 * 10**9,
    "h": 3_600 * 10**9,
    "m": 60 * 10**9,
    "s": 10**9,
    "ms": 10**6,
    "us": 10**3,
    "µs": 10**3,
    "ns": 1,
}
BITS_PER_S = {"Gbit/s": 10**9, "Mbit/s": 10**6, "kbit/s": 10**3, "bit/s": 1}

QUANTITY_MAX = (1 << 63) - 1
"""The largest size or duration: the limit of a signed integer of 64 bits, or 292 years in nanoseconds."""

SIZE_FORMS = "a size such as 512B, 64MiB, 2GiB or 10MB, or a whole number of bytes"
BANDWIDTH_FORMS = "a bandwidth above 0, such as 512kbit/s, 2Mbit/s or 1Gbit/s"
DURATION_FORMS = "a duration such as 100ms, 1.5s, 5s, 10m or 1h"

ADDRESS_FORMS = "an address of this machine, such as tcp://127.0.0.1:5555 (* chooses a port) or ipc:///tmp/name"
PATH_BYTES_MAX = 107
"""The most bytes that Linux allows in the path of a socket file."""

UDP_FORMS = "an address of this machine, such as udp://127.0.0.1:12300 (* chooses a port)"

_UDP = re.compile(r"udp://([0-9]{1,3}(?:\.[0-9]{1,3}){3})(?:%([^\s/:%]{1,15}))?:([0-9]{1,5}(?:,[0-9]{1,5})*|\*)")
_LOCAL = re.compile(r"tcp://(127(\.[0-9]{1,3}){3}|localhost|\[::1\]):([0-9]{1,5}|\*)")

# At most 19 digits on either side: more cannot fit, and int() is quadratic in the length of its text.
_QUANTITY = re.compile(r"([0-9]{1,19}(?:\.[0-9]{1,19})?) ?([A-Za-zµ/]+)")


class Nanoseconds(int):
    """The value of a `Duration` setting: a subclass of `int` that timers and timeouts interpret as nanoseconds.

    Adding or subtracting two `Nanoseconds`, or multiplying one by an integer, gives `Nanoseconds` again. All other
    arithmetic gives plain numbers. A timer raises TypeError for such a number if it is still in nanoseconds, as
    `self.expiry / 2` is: write `self.expiry / 1e9 / 2`.
    """

    __slots__ = ()


class _PlainNanoseconds:
    """A number that was computed from `Nanoseconds`, and still has that unit. Only `to_ns` sees the difference.

    `__class__` gives `int` or `float`, so that the number is sent, stored, copied and fingerprinted as a plain one.
    """

    __slots__ = ()

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return type(self).__bases__[-1]

    def __reduce_ex__(self, _protocol: object) -> tuple[Any, ...]:
        return self.__class__, self.__getnewargs__()  # type: ignore[attr-defined]


class _IntNanoseconds(_PlainNanoseconds, int):
    __slots__ = ()


class _FloatNanoseconds(_PlainNanoseconds, float):
    __slots__ = ()

    def __radd__(self, other: float) -> float:  # as in `random.uniform`
        return self + other if isinstance(other, int | float) else NotImplemented


_IN_NANOSECONDS = (Nanoseconds, _IntNanoseconds, _FloatNanoseconds)


def _keeping_unit(name: str, keeps_unit: Callable[[Any, Any], bool]) -> Callable[[Any, Any], Any]:
    """Return a method for an arithmetic operator. `keeps_unit` gets the operands, of which the second is plain."""

    def operate(self: Any, other: Any) -> Any:
        if not isinstance(other, int | float):
            return NotImplemented
        base = float if isinstance(self, float) or isinstance(other, float) else int
        result = getattr(base, name)(base(self), other)
        is_sum = keeps_unit is _is_offset
        if type(other) in _IN_NANOSECONDS:
            if not is_sum:  # a ratio
                return result
            is_exact = type(other) is Nanoseconds
        else:
            if not keeps_unit(self, other):
                return result
            is_exact = keeps_unit is _is_factor and type(other) is int
        if is_exact and type(self) is Nanoseconds:
            return Nanoseconds(result)
        return _FloatNanoseconds(result) if isinstance(result, float) else _IntNanoseconds(result)

    return operate


def _is_offset(span: float, other: float) -> bool:
    return abs(other) <= abs(span)  # a larger number is a point in time


def _is_factor(_span: float, other: float) -> bool:
    return other == 0 or abs(other) > 1e-3  # a thousandth or less converts to another unit


def _is_divisor(_span: float, other: float) -> bool:
    return abs(other) < 1000


for _name, _keeps_unit in {
    "__add__": _is_offset,
    "__sub__": _is_offset,
    "__mul__": _is_factor,
    "__rmul__": _is_factor,
    "__truediv__": _is_divisor,
    "__floordiv__": _is_divisor,
}.items():
    for _kind in _IN_NANOSECONDS:
        setattr(_kind, _name, _keeping_unit(_name, _keeps_unit))


TimeSpan: TypeAlias = int | float | timedelta
"""A time for a timer or a timeout: seconds, a `timedelta`, or the value of a `Duration` setting."""


NEVER_NS = 1 << 61
"""The time that stands for infinity: 73 years. The present time plus this value still fits into 63 bits."""


DAY_S = 86_400
LONG_S = 3 * 366 * DAY_S
"""A larger plain number is refused as a time, unless it is a whole number of days. Python gives `Nanoseconds` no say
in `0.5 * expiry` and `int(expiry)`, so only its size shows that such a result is in nanoseconds: from 95 ms on."""

WAIT_NS_MAX = 1 << 62
"""The longest finite wait: 146 years. A longer one would not fit into a frame or a recording."""


def to_ns(span: TimeSpan) -> int:
    """Convert the time of a timer or a timeout to nanoseconds. Raises TypeError and ValueError.

    The type of `span` decides its unit, and never its size. A plain number that seems to be nanoseconds is refused.
    """
    if span.__class__ is Nanoseconds:
        return min(int(span), WAIT_NS_MAX)
    if isinstance(span, timedelta):
        return min(timedelta_ns(span), WAIT_NS_MAX)
    try:
        span_ns = int(span * 1e9)
    except OverflowError:
        return NEVER_NS if span > 0 else 0
    except TypeError:
        raise TypeError(f"expected seconds as a number, a timedelta or a Duration setting, found {span!r}") from None
    is_long = span > LONG_S and not _means_days(span) and is_from_caller(span)
    if is_long or (type(span) in _IN_NANOSECONDS and span):
        raise TypeError(
            f"{place_of_caller()}the time {span:,} seems to be in nanoseconds, but a plain number counts as seconds. "
            "Divide a Duration by 1e9, as in `self.expiry / 1e9 / 2`. To wait for years, give a timedelta or math.inf"
        )
    return span_ns if span_ns < WAIT_NS_MAX else WAIT_NS_MAX


def _means_days(span: float) -> bool:
    """Return whether seconds are whole days. So are the nanoseconds of `3h`, but those are also whole milliseconds."""
    return span % DAY_S == 0 and span % DURATION_NS["ms"] != 0


def to_seconds(span: TimeSpan) -> float:
    """Convert seconds, a `timedelta` or `Nanoseconds` to seconds. Refuses the numbers that `to_ns` refuses."""
    if isinstance(span, Nanoseconds | timedelta):
        return to_ns(span) / 1e9
    if isinstance(span, int | float) and (span > LONG_S or type(span) in _IN_NANOSECONDS):
        to_ns(span)  # for its error
    return span


def timedelta_ns(span: timedelta) -> int:
    """Convert a `timedelta` to nanoseconds, exactly."""
    return ((span.days * 86_400 + span.seconds) * 10**6 + span.microseconds) * 1000


def _parse(text: str, units: dict[str, int], forms: str) -> int:
    matched = _QUANTITY.fullmatch(text)
    if matched is None or matched[2] not in units:
        raise UserError(f"expected {forms}, found {text[:40]!r}")
    exact = Fraction(matched[1]) * units[matched[2]]
    if exact.denominator != 1:
        smallest = min(units, key=lambda unit: (units[unit], unit))
        raise UserError(f"{text!r} is not a whole number of {smallest}")
    if exact > QUANTITY_MAX:
        raise UserError(f"{text!r} is too large: the limit is {QUANTITY_MAX}")
    return exact.numerator


def parse_size(written: object) -> int:
    """Return the number of bytes for `2GiB`, `10MB` or a whole number. Raises `UserError`, which lists the forms."""
    if isinstance(written, str):
        is_bare = written.isascii() and written.isdigit()
        return _parse(f"{written}B" if is_bare else written, SIZE_BYTES, SIZE_FORMS)
    if type(written) is not int or not 0 <= written <= QUANTITY_MAX:
        raise UserError(f"expected {SIZE_FORMS}, found {written!r}")
    return written


def parse_duration(written: object) -> int:
    """Return the nanoseconds for `100ms` or `1.5s`. The only valid bare number is 0. Raises `UserError`."""
    if written == "0" or (type(written) is int and written == 0):
        return 0
    if isinstance(written, str):
        return _parse(written, DURATION_NS, DURATION_FORMS)
    raise UserError(f"expected {DURATION_FORMS}, found {written!r}")


def parse_bandwidth(written: object) -> int:
    """Return the bits a second for `2Mbit/s`. Raises `UserError`."""
    bits_per_s = _parse(written, BITS_PER_S, BANDWIDTH_FORMS) if isinstance(written, str) else 0
    if not bits_per_s:
        raise UserError(f"expected {BANDWIDTH_FORMS}, found {written!r}")
    return bits_per_s


def parse_address(written: object) -> str:
    """Return a ZeroMQ address as a text. Raises `UserError` unless it is a loopback address or a socket file."""
    text = str(written)
    path = text.removeprefix("ipc://")
    is_socket_file = path != text and 0 < len(path.encode()) <= PATH_BYTES_MAX
    if _LOCAL.fullmatch(text) is None and not is_socket_file:
        raise UserError(f"expected {ADDRESS_FORMS}, found {text[:200]!r}")
    return text


class UdpPlace(NamedTuple):
    """The host and the ports at which datagrams arrive.

    With an `interface`, the host is a multicast group that is joined on that interface (RFC 4007, 11 has the notation).
    """

    host: str
    interface: str
    ports: tuple[int, ...]


def parse_udp_address(written: object) -> str:
    """Return a UDP address as a text. Raises `UserError` unless it is a loopback address with a single port."""
    place = _udp_place(str(written))
    if place is None or not place.host.startswith("127.") or place.interface or len(place.ports) > 1:
        raise UserError(f"expected {UDP_FORMS}, found {str(written)[:200]!r}")
    return str(written)


def split_udp_address(address: str) -> UdpPlace:
    """Split `udp://127.0.0.1:123` or `udp://224.0.1.129%eth0:319,320` into its parts. Raises `UserError`.

    The port `*` becomes 0, which lets the system choose.
    """
    place = _udp_place(address)
    if place is None:
        raise UserError(f"expected {UDP_FORMS}, found {address[:200]!r}")
    return place


def _udp_place(address: str) -> UdpPlace | None:
    matched = _UDP.fullmatch(address)
    if matched is None:
        return None
    host, interface, ports = matched.groups("")
    return UdpPlace(host, interface, (0,) if ports == "*" else tuple(map(int, ports.split(","))))


def _format(amount: int, units: dict[str, int], smallest: str) -> str:
    for unit, count in units.items():
        # An amount within 0.05 % below a unit is shown in that unit: 1023.99 KiB is better read as 1MiB.
        if amount >= count - count // 2000:
            return f"{amount / count:.4g}{unit}"
    return f"{amount}{smallest}"


def format_size(size_bytes: int) -> str:
    """Return a size for people, rounded to four digits: `2GiB`, `1.5KiB`, `512B`."""
    return _format(size_bytes, {unit: SIZE_BYTES[unit] for unit in ("TiB", "GiB", "MiB", "KiB")}, "B")


def format_duration(duration_ns: int) -> str:
    """Return a duration for people, rounded to four digits: `100ms`, `1.5s`, `2h`."""
    return _format(duration_ns, {unit: DURATION_NS[unit] for unit in ("d", "h", "m", "s", "ms", "us")}, "ns")


def format_bandwidth(bits_per_s: int) -> str:
    """Return a bandwidth for people, rounded to four digits: `2Mbit/s`."""
    return _format(bits_per_s, BITS_PER_S, "bit/s")


def write_size(size_bytes: int) -> str:
    """Return a size as a text that `parse_size` reads back exactly: `2GiB` if that is exact, and else in bytes."""
    return _exact(size_bytes, format_size(size_bytes), parse_size, "B")


def write_duration(duration_ns: int) -> str:
    """Return a duration as a text that `parse_duration` reads back exactly: `1.5s`, or else in nanoseconds."""
    return _exact(duration_ns, format_duration(duration_ns), parse_duration, "ns")


def _exact(amount: int, text: str, parse: Callable[[object], int], smallest: str) -> str:
    try:
        return text if parse(text) == amount else f"{amount}{smallest}"
    except UserError:
        return f"{amount}{smallest}"


@dataclass(frozen=True)
class Unit:
    """The unit in the annotation of a setting. `parse` reads a written value, and `format` writes a value.

    `forms` describes the valid forms, for errors.
    """

    forms: str
    parse: Callable[[object], Any]
    format: Callable[[Any], str]


ByteSize: TypeAlias = Annotated[int, Unit(SIZE_FORMS, parse_size, write_size)]
"""The type of a size setting. You write `2GiB` in the topology file, and the actor gets the number of bytes."""

Duration: TypeAlias = Annotated[int, Unit(DURATION_FORMS, parse_duration, write_duration)]
"""The type of a duration setting. You write `100ms` in the topology file, and the actor gets `Nanoseconds`.

You can pass the value to `after`, `every` and `sleep`, and use it as a timeout.
"""

LocalAddress: TypeAlias = Annotated[str, Unit(ADDRESS_FORMS, parse_address, str)]
"""The type of a setting for a local ZeroMQ address, which other machines cannot reach."""

UdpAddress: TypeAlias = Annotated[str, Unit(UDP_FORMS, parse_udp_address, str)]
"""The type of a setting for a local UDP address, which other machines cannot reach."""


def is_loopback(host: str) -> bool:
    """Return whether a host is `localhost` or a loopback IP address, which only this computer reaches."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


# --- in log lines
_FORMATS: dict[str, Callable[[int], str]] = {"ns": format_duration, "bytes": format_size}

AMOUNT_MAX = 10**17
"""Three years in nanoseconds. A larger number is a date, which rounding would make useless."""


def with_units(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Convert the fields of a log event for people: `delay_ns=105412404` becomes `delay=105.4ms`."""
    converted = {}
    for key, value in fields.items():
        name, _, unit = key.rpartition("_")
        is_amount = type(value) in (int, float) and abs(value) < AMOUNT_MAX
        if is_amount and unit in _FORMATS and name and name not in fields and name not in converted:
            sign = "-" if value < 0 else ""
            converted[name] = sign + _FORMATS[unit](round(abs(value)))
        else:
            converted[key] = value
    return converted
