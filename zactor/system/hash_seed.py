"""The hash seed of this process, from which the order of each set of texts follows.

Python takes the seed from a variable when it starts, and tells nobody a seed that it has drawn itself. So zactor draws
the seed for each process whose recording may be replayed. A fixed one would let a gateway's clients collide its keys.
"""

from __future__ import annotations

import os
import sys

VARIABLE = "PYTHONHASHSEED"

_AT_START = "" if sys.flags.ignore_environment else os.environ.get(VARIABLE, "")

HASH_SEED = int(_AT_START) if _AT_START.isdecimal() else None
"""The seed of this process, or None if it is not known."""


def drawn_hash_seed() -> str:
    """Return a new value for the variable."""
    return str(int.from_bytes(os.urandom(4)))
