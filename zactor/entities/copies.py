"""Messages of tools and launchers about the copies of a node's shards. Any process of the node answers them."""

from __future__ import annotations

from typing import Literal, TypeAlias

import msgspec

from zactor.message import Message
from zactor.replication.resizing import ResizeVerdict

__wire__ = "zactor"

Beginning: TypeAlias = Literal["in progress", "held up", "done"]
"""Whether the shards of a node have begun, as one process sees it. `held up`: a process or a folder is missing."""


class CopyStatus(msgspec.Struct, frozen=True):
    """One copy of a shard. `lag`: the committed entries that it lacks, as its leader knows.

    `state` is `leader`, `follower`, `behind`, `joining`, `leaving`, `down`, `lost`, `older` or `damaged`.
    """

    process: str
    state: str
    lag: int = 0


class ShardStatus(msgspec.Struct, frozen=True):
    """One shard. `leader` is "" if it has none, and `trouble` says why. `move` describes what changes, or is ""."""

    shard: int
    leader: str
    term: int
    copies: tuple[CopyStatus, ...]
    move: str = ""
    trouble: str = ""


class DescribeShards(Message[tuple[ShardStatus, ...]], wire="zactor.DescribeShards", idempotent=True):
    """Asks for all shards of the node. The process asks the others first, for at most a second."""


class StepAside(Message[ResizeVerdict], wire="zactor.StepAside", idempotent=True):
    """Asks a process that is about to be restarted to hand over its shards. Repeat it while it says `wait`.

    `yes`: it leads nothing that another could lead, and its shards have a majority without it. `no`: they have none.
    With `only_asks` it hands nothing over, and says `no` or `yes`.
    """

    only_asks: bool = False


class DrainProcesses(Message[ResizeVerdict], wire="zactor.DrainProcesses", idempotent=True):
    """A `LetGo` that outlasts restarts: these processes get no copies until they leave the topology, or are welcomed.

    With `only_asks` nothing is changed, and `yes` says that this was done.
    """

    going: tuple[str, ...]
    only_asks: bool = False


class RecoverShards(Message[tuple[str, ...]], wire="zactor.RecoverShards"):
    """Lets each shard whose majority is gone go on from its most advanced copy. The answer has a line for each.

    `may_be_empty`: a shard of which no copy is left begins empty. `is_dry`: nothing is changed. Raises `Refused`.
    """

    may_be_empty: bool = False
    is_dry: bool = False
