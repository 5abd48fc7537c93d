"""A file system for the tests that save, restore and copy whole trees."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.nodes.files.differential import MemoryFiles


@pytest.fixture
def files() -> Iterator[MemoryFiles]:
    with closing(MemoryFiles()) as found:
        yield found
