"""Matches the members of an enum by name, between two versions of its class. Pure.

A member travels as its value. With `auto()`, a new member gives the old values to other members, so the reader needs
the writer's names. They are in the layout of a message. The stored form may hold an enum that no layout knows, as in a
field of the type `Any`. So a member that is sent in that form has a *label* beside its value.

A name that the reader lacks is refused if its value means another member to the reader. Only a stored label may be
older than a rename whose alias is gone again. There the value decides, if the names that both sides know have kept
their values.
"""

from __future__ import annotations

import enum
import functools
import zlib
from collections.abc import Mapping
from typing import Any, NamedTuple

import msgspec

SAMPLE_MAX = 12
"""The most members of which a label has a checksum. A new member shifts all later ones, so a few show the shift."""


class UnknownMember(ValueError):
    """The reader lacks a member that was sent, and the member's value means something else to the reader."""


class EnumVersions(NamedTuple):
    """The values of an enum's members by name, at the writer and at the reader."""

    name: str
    written: Mapping[str, Any]
    present: Mapping[str, Any]
    is_flag: bool
    may_go_by_value: bool
    """Whether a name that the reader lacks means the reader's member with that value."""

    def translated(self, value: Any) -> Any:
        """Return the reader's value for a value of the writer. Raises `UnknownMember`."""
        if not (self.is_flag and isinstance(value, int) and value > 0):
            return self._single(value)
        result = 0
        for place in range(value.bit_length()):
            if value >> place & 1:
                result |= self._single(1 << place)
        return result

    def _single(self, value: Any) -> Any:
        names = [name for name, each in self.written.items() if each == value]
        for name in names:
            # A name that is an alias on both sides, such as `LATEST`, may have moved to another member.
            if name in self.present and (name == names[0] or not self._is_alias(name)):
                return self.present[name]
        others = [name for name, each in self.present.items() if each == value]
        if names and others and not self.may_go_by_value:
            raise UnknownMember(
                f"{self.name}.{names[0]} was sent, but the receiver's class has no such member, and takes its value "
                f"for {others[0]}; give the receiver that member first, or keep the name, as in {names[0]} = NEW_NAME"
            )
        return value  # the class decides: it may have `_missing_`

    def _is_alias(self, name: str) -> bool:
        return name != next((first for first, value in self.present.items() if value == self.present[name]), name)


def label_of(member: enum.Enum) -> bytes:
    """Return the label of a member: its names, and a sample of the other members."""
    bits = member._value_ if isinstance(member, enum.Flag) else 0
    name = getattr(member, "_name_", "")
    is_declared = member.__class__._member_map_.get(name) is member  # else `_missing_` has made it, with any name
    return _label(member.__class__, name if is_declared else "", bits)


@functools.lru_cache(maxsize=4096)
def _label(kind: Any, own_name: str, bits: int) -> bytes:
    # Each name has the number of its bit, counted from 1. A member that is no flag has 0.
    if bits > 0:
        flags = {name: each.value for name, each in kind.__members__.items() if each.value.bit_count() == 1}
        names = {name: bit.bit_length() for name, bit in flags.items() if bit & bits}
    else:
        names = {name: 0 for name, each in kind.__members__.items() if each.name == own_name}
    checksums = _checksums(kind)
    step = len(checksums) // SAMPLE_MAX + 1
    return msgspec.msgpack.encode((names, checksums[::-step]))


@functools.lru_cache(maxsize=4096)
def _checksums(kind: Any) -> list[int]:
    """Return a number for each member: 24 bits depend on its name, and the lowest 8 on its value."""
    pairs = ((name.encode(), repr(each.value).encode()) for name, each in kind.__members__.items())
    return [zlib.crc32(name) & ~0xFF | zlib.crc32(value) & 0xFF for name, value in pairs]


def labelled_member(kind: Any, value: Any, label: bytes, *, is_stored: bool) -> Any:
    """Return the member that another process has sent with this value and label. Raises ValueError."""
    try:
        if label_of(member := kind(value)) == label:
            return member
    except ValueError:  # the value is unknown here, but the name may be known
        pass
    names, sample = msgspec.msgpack.decode(label)
    written = {name: 1 << (bit - 1) if 0 < bit <= _width(value) else value for name, bit in names.items()}
    present = {name: each.value for name, each in kind.__members__.items()}
    pairs = zip(_checksums(kind), present.values(), strict=True)
    own = {each >> 8: each for each, bits in pairs if not issubclass(kind, enum.Flag) or bits.bit_count() == 1}
    has_shifted = any(own.get(each >> 8, each) != each for each in sample)
    versions = EnumVersions(kind.__name__, written, present, any(names.values()), is_stored and not has_shifted)
    return kind(versions.translated(value))


def _width(value: Any) -> int:
    return value.bit_length() if isinstance(value, int) else 0
