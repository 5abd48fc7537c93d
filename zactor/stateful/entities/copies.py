"""Messages of tools and launchers about the copies of a node's shards. Any process of the node can answer."""

from __future__ import annotations

from typing import Literal, TypeAlias

import msgspec

from zactor.message import Message
from zactor.replication.members.resizing import ResizeVerdict

__wire__ = "zactor"

Beginning: TypeAlias = Literal["in progress", "held up", "done"]
"""Whether the shards of a node have begun, in the view of one process. `held up`: a process or a folder is missing."""


class CopyStatus(msgspec.Struct, frozen=True):
    """One copy of a shard. `lag` counts the committed entries that the copy lacks, as far as the leader knows.

    `state` is `leader`, `follower`, `behind`, `joining`, `leaving`, `down`, `lost`, `older` or `damaged`.
    """

    process: str
    state: str
    lag: int = 0


class ShardStatus(msgspec.Struct, frozen=True):
    """One shard.

    Without a leader, `leader` is "" and `trouble` says why. `move` describes a change of the copies, or is "".
    """

    shard: int
    leader: str
    term: int
    copies: tuple[CopyStatus, ...]
    move: str = ""
    trouble: str = ""


class DescribeShards(Message[tuple[ShardStatus, ...]], wire="zactor.DescribeShards", idempotent=True):
    """Asks for all shards of the node. The process asks the others first, for at most a second."""


class DrainProcesses(Message[ResizeVerdict], wire="zactor.DrainProcesses", idempotent=True):
    """A `LetGo` that outlasts restarts: the processes in `going` get no copies any more.

    The drain of a process ends when the process leaves the topology, or is welcomed. With `only_asks` nothing is
    changed, and `yes` says that the drain is done.
    """

    going: tuple[str, ...]
    only_asks: bool = False


class RecoverShards(Message[tuple[str, ...]], wire="zactor.RecoverShards"):
    """Lets each shard whose majority is gone go on from its most advanced copy. The answer has a line for each.

    `may_be_empty`: a shard of which no copy is left begins empty. `is_dry`: nothing is changed. Raises `Refused`.
    """

    may_be_empty: bool = False
    is_dry: bool = False
