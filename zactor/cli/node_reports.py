"""The seams by which `ps`, `why` and `lost` ask a running topology about its shards and its parked messages.

A command asks a seam only for a node that is sharded, or has parked a message. The providers return rows and lines, so
the commands know none of the platform's messages.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Any

import msgspec

from zactor.cli.client import TopologyClient
from zactor.seams import Seam


class ShardSummary(msgspec.Struct, frozen=True):
    """The shard of an entity, for `why`."""

    status: object
    """The whole status, for `--json`."""
    headline: str
    details: dict[str, str]
    """Lines by their labels."""
    processes: frozenset[str]
    """The instances that have a copy of the shard."""


class ShardReports(msgspec.Struct, frozen=True):
    """Describes the shards of a running node. The coroutines raise `Failure` if no process of the node answers."""

    rows: Callable[[TopologyClient, str], Awaitable[list[dict[str, Any]]]]
    """Returns a row of `ps NODE --json` for each shard of a node."""
    columns: tuple[str, ...]
    cells: Callable[[Mapping[str, Any]], list[str]]
    """Returns the cells of such a row in the table with `columns`."""
    summary: Callable[[TopologyClient, str], Awaitable[ShardSummary]]
    """Returns the shard that has an address."""


SHARD_REPORTS: Seam[ShardReports] = Seam("shard_reports")


class ParkedRow(msgspec.Struct, frozen=True):
    """A parked message, with the fields of its log event `message_set_aside`."""

    id: str
    at_ns: int
    message: str
    sender: str
    target: str
    because: str


class ParkedCommands(msgspec.Struct, frozen=True):
    """Lists parked messages, and does the subcommands of `lost`. The last argument of each is a timeout in seconds."""

    rows: Callable[[TopologyClient, str, float], Awaitable[list[ParkedRow]]]
    """Returns the parked messages of a durable instance, or of the shard with an address. Raises `Failure`."""
    retry: Callable[[TopologyClient, str, float], Awaitable[None]]
    """Retries the message with an id. Raises `Refused` if the message stays parked."""
    retry_all: Callable[[TopologyClient, str, float], Awaitable[None]]
    """Retries all messages that a node has parked or that are for the node, and prints their ids. Raises `Refused`."""
    drop: Callable[[TopologyClient, str, float], Awaitable[None]]
    """Removes the message with an id."""


PARKED_COMMANDS: Seam[ParkedCommands] = Seam("parked_commands")


def parker_of(name: str) -> str:
    """Return the node in the id of a parked message."""
    return name.rpartition("#" if "#" in name else ":")[0]
