"""Durable actors, entities and workflows do as much work as `counts.txt` says.

The test takes seconds, and has no mark `extra` all the same: only it notices that a change makes zactor slower.
"""

import pytest

from tests.counters.checking import check_part

pytestmark = [pytest.mark.platform, pytest.mark.costly]


def test_the_counts_of_the_platform_are_within_a_tenth_of_the_file(pytestconfig):
    check_part("stateful", pytestconfig)
