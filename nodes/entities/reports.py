"""Reports between the processes of a node. A process sends a whole `ProcessReport` after each change.

An order such as "remove your copy" could get lost, or arrive when the group has changed again. So nobody gives orders.
A process reads in the report of a shard's leader whether a copy is wanted there. The leader reads in the report of the
process whether the copy exists.

A member of a group is named `NUMBER~TOKEN`: the number of the process, and a token that was drawn when the copy was
created. A token is never used again, so a lost copy cannot be mistaken for its replacement.
"""

from __future__ import annotations

from functools import lru_cache
from typing import ClassVar, Literal, TypeAlias

import msgspec
from msgspec.structs import replace

from zactor.message import Message
from zactor.replication.lineage import Lineage

from .layout import Layout

Flaw: TypeAlias = Literal["", "older", "damaged"]


class LeaderReport(msgspec.Struct, frozen=True, array_like=True):
    """The report of a shard's leader. `members`: all that are or may be members; `committed`: term and index.

    `wanted`: the processes that should have copies. `behind`: the members that are silent or lag. `is_settled`: the
    voters are the wanted ones, and the right one leads.
    """

    term: int
    committed: tuple[int, int]
    members: tuple[str, ...]
    wanted: tuple[int, ...]
    behind: tuple[str, ...]
    is_settled: bool
    lags: dict[str, int] = {}


class CopyReport(msgspec.Struct, frozen=True, array_like=True):
    """The report of one copy.

    `progress`: term and index of the last entry. `is_unfit`: the shard could not run in this process. `takes_part` is
    False if the flaw keeps the copy out of the group. `loss` describes entries that the journal has lost: such a copy
    follows a leader, and does not count for an election. `disk` is a `DiskTrouble`. `gives_rows`: the copy answers
    `FetchRows`, which earlier versions do not.
    """

    identity: str
    lineage: Lineage = ()
    progress: tuple[int, int] = (0, 0)
    voters: tuple[str, ...] = ()
    flaw: Flaw = ""
    takes_part: bool = True
    is_unfit: bool = False
    leader: LeaderReport | None = None
    loss: str = ""
    disk: str = ""
    gives_rows: bool = False


class ProcessReport(msgspec.Struct, frozen=True):
    """The report of one process. `start` differs for each start, and `serial` counts the reports since.

    `genesis`: the process's founding, or 0. `is_open`: the founding is final, and shards may have served. `opens`: the
    founder asks the others to open the node. `zones`: all known zones, by number. `is_aside`: the process is about to
    be restarted. `received`: bytes of snapshots since the start. `drained` is as in `PlacementMemory`. `given_up`: the
    processes that have been missing for `repair_after`. `wanted`: the layout as computed there.
    """

    number: int
    start: int
    serial: int
    zones: dict[int, str]
    version: int
    shards: int
    copies: int
    genesis: int
    is_open: bool = False
    opens: bool = False
    is_lost: bool = False
    is_leaving: bool = False
    is_aside: bool = False
    held: dict[int, CopyReport] = {}
    received: int = 0
    drained: tuple[int, ...] = ()
    given_up: tuple[int, ...] = ()
    wanted: Layout | None = None
    purged: int = 0
    """The stamp of its last purge: see `purges.py`."""
    may_sleep: bool = False
    """The process knows the messages of `heartbeats.py`, which zactor 0.3.0 does not."""
    may_found: bool = False
    """The process can found the groups that it is to lead. These three fields are explained in `founding.py`."""
    founders: tuple[int, ...] = ()
    """The founder's plan: for each shard, the `start` of the process that founds its group."""
    founded: int = 0
    """The genesis for which this process has done its part of that plan."""

    @property
    def gist(self) -> object:
        """The part whose change the others have to learn: all but the numbers that grow under load."""
        held = {}
        for shard, copy in self.held.items():
            leader = copy.leader and replace(copy.leader, committed=(0, 0), lags={})
            held[shard] = replace(copy, progress=(0, 0), leader=leader)
        return replace(self, serial=0, received=0, held=held)


class ExchangeReports(Message[ProcessReport], wire="entities.ExchangeReports", repeated=True):
    """Gives a process the sender's report, and asks for the receiver's. With `is_fresh` the answer is made anew."""

    report: ProcessReport
    is_fresh: bool = False

    _former_mark: ClassVar[str] = "#8ef04f26"  # with a shorter report, for recordings of 0.3.0


class GoOnAlone(Message[None], wire="entities.GoOnAlone"):
    """Makes the copy of a process the only member of a new lineage. Without a copy, the shard begins empty."""

    shard: int
    lineage: Lineage


class ForgetLoss(Message[None], wire="entities.ForgetLoss"):
    """Tells a process whose folder was lost that the node may be founded again."""


def identity_of(number: int, token: int) -> str:
    """Return the name of a member."""
    return f"{number}~{token:x}"


@lru_cache(maxsize=4096)
def number_of(identity: str) -> int:
    """Return the number of a member's process."""
    return int(identity.partition("~")[0])


def token_of(identity: str) -> int:
    """Return the token of a member."""
    _, _, token = identity.partition("~")
    return int(token, 16)
