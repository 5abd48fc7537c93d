"""The stored form of a limit: rows of JSON in one table, so that `zactor state get` shows them. Pure.

New fields go at the end, with a default.
"""

from __future__ import annotations

from collections.abc import MutableMapping
from typing import TypeAlias

import msgspec

from zactor.stateful.limits.messages import HolderOrigin

LONG_AGO_NS = -(1 << 62)


class TotalsRow(msgspec.Struct, array_like=True, tag="totals"):
    """The last start and the last turn that the limit has given. Nothing is granted before `quiet_until_ns`."""

    start_ns: int = LONG_AGO_NS
    turn: int = 0
    quiet_until_ns: int = 0

    @property
    def name(self) -> str:
        """The row key."""
        return "totals"


class HolderRow(msgspec.Struct, array_like=True, tag="holder"):
    """A holder as described by its last exchange. `silent_ticks` counts the ticks since that exchange.

    A holder that `is_asleep` leaves out its heartbeats, so the limit has to call the holder at the next change.
    """

    holder: str
    origin: HolderOrigin
    session: str
    number: int = 0
    places: int = 0
    waiting: int = 0
    lead_ns: int = 0
    silent_ticks: int = 0
    is_asleep: bool = False

    @property
    def name(self) -> str:
        """The row key."""
        return f"holder {self.holder}"


class TicketRow(msgspec.Struct, array_like=True, tag="ticket", gc=False):
    """A waiter, or with `start_ns` a permit. `told_in` is the number of the exchange whose answer has the permit."""

    holder: str
    id: int
    key: str
    priority: int
    since_ns: int
    start_ns: int | None = None
    told_in: int = 0

    @property
    def name(self) -> str:
        """The row key."""
        return f"ticket {self.id} {self.holder}"


class KeyRow(msgspec.Struct, array_like=True, tag="key"):
    """A limit key that has tickets or a recent start.

    `turns` has the key's position among all keys, for each priority with waiters. A key `is_resting` from a start until
    the key's own rate allows the next start.
    """

    key: str
    turns: dict[int, int] = {}
    start_ns: int = LONG_AGO_NS
    is_resting: bool = False

    @property
    def name(self) -> str:
        """The row key."""
        return f"key {self.key}"


class PauseRow(msgspec.Struct, array_like=True, tag="pause"):
    """A limit key, or with None the whole limit, that an operator has paused or that is held until a time.

    `behind` has the key's waiters without a ticket, by holder. These rows are in a table of their own.
    """

    key: str | None
    is_paused: bool = False
    held_until_ns: int = 0
    behind: dict[str, int] = {}

    @property
    def name(self) -> str:
        """The row key."""
        return "all" if self.key is None else f"key {self.key}"


LimitRow: TypeAlias = TotalsRow | HolderRow | TicketRow | KeyRow | PauseRow

read_row = msgspec.json.Decoder(LimitRow).decode
_encode = msgspec.json.Encoder().encode


class LimitChanges:
    """The rows that one handler has changed. A row that changes ten times is encoded once."""

    def __init__(self) -> None:
        self._rows: dict[str, LimitRow | None] = {}

    def __bool__(self) -> bool:
        return bool(self._rows)

    def put(self, row: LimitRow) -> None:
        """Mark a row for storing. `write` stores the row's content at the end of the handler."""
        self._rows[row.name] = row

    def drop(self, row: LimitRow) -> None:
        """Remove a row."""
        self._rows[row.name] = None

    def write(self, table: MutableMapping[str, str]) -> bool:
        """Make the changes in a table. Return whether there were any."""
        rows = self._rows
        self._rows = {}
        for name, row in rows.items():
            if row is not None:
                table[name] = _encode(row).decode()
            elif name in table:
                del table[name]
        return bool(rows)
