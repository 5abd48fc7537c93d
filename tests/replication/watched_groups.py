"""Groups for the tests of a member's warnings, halts and digests."""

from __future__ import annotations

import pytest

from tests.replication.machines import Tally
from tests.replication.played import played_groups

group_of = pytest.fixture(played_groups)


def tally(**methods) -> type:
    return type("Mine", (Tally,), methods)


def broken(*_values):
    raise RuntimeError("broken")
