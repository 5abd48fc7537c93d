"""The *origin* of a group: the number that tells the group from each earlier group under the same name. Pure.

After `down --delete-state` a group begins again with an empty log, while its clients live on. They remember numbers of
the former log: a session, a lease, an inode, the place of a watch. The new log would give the same numbers to others.
So each group has a random origin, and two rules hold for all state machines:

1. **A number that names something is the origin plus an index.** A former session or lease is then unknown here. This
   also protects clients that know nothing of origins. `Sessions` numbers the sessions, and tells the machine.
2. **An index counts from 1, and holds only together with its origin.** A client names the origin in each query and
   watch, and a replica of another group refuses with `OtherGroup`.

`recover` and `restore` keep the origin, since they go on with the same log (`lineage.py`).

A group has an origin only if the tokens of all its founders are above `FORMER_TOKEN_MAX`. Any other stored group has
the origin 0, and counts from there.
"""

from __future__ import annotations

from collections.abc import Mapping
from hashlib import blake2b

ORIGIN_MIN = 1 << 40
"""The lowest origin. No group without an origin counts so far, unless it was restored or recovered."""

ORIGIN_MAX = 1 << 47
"""Origins stay below this number. An origin plus an index then stays below 2^53, the limit of numbers in JSON."""

FORMER_TOKEN_MAX = 1 << 52
"""The highest token that versions without origins draw."""


def origin_of(genesis: Mapping[str, int]) -> int:
    """Return the origin of the group whose founders have these tokens; 0 if a founder knows no origins."""
    tokens = sorted(genesis.values())
    if not tokens or tokens[0] <= FORMER_TOKEN_MAX:
        return 0
    mixed = int.from_bytes(blake2b(repr(tokens).encode(), digest_size=8).digest(), "big")
    return ORIGIN_MIN + mixed % (ORIGIN_MAX - ORIGIN_MIN)
