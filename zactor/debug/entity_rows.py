"""Gives the rows of a run the names of entities, and joins the attempts of routers to what has caused them.

A scan knows only that a message went to `carts/1`. An entity gets a name for each process that has served it, so that
it is in the lane of that process.
"""

from __future__ import annotations

import contextlib

import numpy as np

from zactor.debug.clocks import Column
from zactor.errors import UserError
from zactor.message import SEQUENCE_BITS, encode
from zactor.recording.entities import HANDLED, OPENED
from zactor.recording.file import INPUT, KIND, ROUTED, EntrySearch
from zactor.recording.scan import RecordingScan


class EntityRows:
    """What the recordings say of entities. `homes` has the instance for the index of each name that `apply` adds."""

    def __init__(self, scans: list[RecordingScan]) -> None:
        self.homes: dict[int, str] = {}
        self.attempts: dict[int, list[int]] = {}
        """The ids of the attempts that entities have handled, by the id of their message."""
        self._handled: dict[int, tuple[str, str]] = {}  # address and host, by id
        self._causes: dict[int, int] = {}  # of the messages that routers took
        self._hosts: dict[tuple[int, str], str] = {}  # by the origin of a process's ids, and address
        if any(each.sharding is not None for scan in scans for each in scan.about.instances):
            for scan in scans:
                with contextlib.suppress(UserError, ValueError, TypeError, IndexError):  # the scan has said so
                    self._read(EntrySearch(scan.path))

    def _read(self, file: EntrySearch) -> None:
        hosts: dict[str, str] = {}
        for tag in (OPENED, HANDLED, "timer", ROUTED):
            for _, entry in file.find(encode(tag)):
                if entry[KIND] != INPUT or entry[3] != tag:
                    continue
                _, address, when, _, values = entry
                if tag == OPENED:
                    hosts[address] = values[0]
                elif tag == ROUTED:
                    self._causes[values[2]] = values[3]
                elif address in hosts:
                    cause, root, _, _, _, number, (ask, *_) = values
                    self._hosts[when[0] >> SEQUENCE_BITS, address] = hosts[address]
                    if ask is not None:
                        self._handled[number] = address, hosts[address]
                        self.attempts.setdefault(cause, []).append(number)
                        self._causes.setdefault(cause, 0 if cause == root else root)

    def apply(self, table: dict[str, Column], names: list[str]) -> None:
        """Change the columns of a table, and add names."""
        if not (self._hosts or self._causes):
            return
        numbers: dict[tuple[str, str], int] = {}

        def number_of(entity: tuple[str, str]) -> int:
            if entity not in numbers:
                numbers[entity], self.homes[len(names)] = len(names), entity[1]
                names.append(entity[0])
            return numbers[entity]

        ids, addresses = table["id"], {address for _, address in self._hosts}
        is_entity = np.array([name in addresses for name in names])
        for column in (table["sender"], table["target"]):  # a process gives the ids of what its entities send
            for row in np.flatnonzero(is_entity[column]).tolist():
                address = names[column.item(row)]
                if host := self._hosts.get((ids.item(row) >> SEQUENCE_BITS, address)):
                    column[row] = number_of((address, host))
        for row in np.flatnonzero(np.isin(ids, np.fromiter(self._handled, "u8"))).tolist():
            table["target"][row] = number_of(self._handled[ids.item(row)])
        for row in np.flatnonzero(np.isin(table["cause"], np.fromiter(self._causes, "u8"))).tolist():
            table["cause"][row] = self._causes[table["cause"].item(row)]
