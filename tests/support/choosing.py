"""Which tests `bin/test` runs. Committed marks decide that, so each commit runs the same tests.

A test without a mark is quick, and `bin/test` runs it. One with the mark `costly` is left to `bin/test --costly`, and
one with the mark `extra` to `bin/test --all`.

The quick and the costly tests together are the gate of a landing. Where the cases of a test are alike, as seeds are,
`extra(but_every=4)` keeps one of every four cases in the gate, the first among them. `--part` splits a run by files.

To import a file of tests is slow, so the text of a file says which sets it can have. The same text decides whether a
mark `costly` counts. So each test of the gate is in exactly one of the two sets, however its marks were made.
"""

from __future__ import annotations

import functools
import re
import zlib
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

import pytest

QUICK = "quick"
COSTLY = "costly"

KUBERNETES = "kubernetes"
"""The part with the tests that start a cluster. A cluster needs the whole machine, so no other part has them."""

UNPINNED = "unpinned"
"""The part that installs the wheel with today's newest libraries. `--all` has it, too; the gate never has."""

NAMED_PARTS = (KUBERNETES, UNPINNED)


class Part(NamedTuple):
    """One of `count` parts, numbered from 1."""

    number: int
    count: int

    def has(self, file: str) -> bool:
        """Return whether a file of tests is in this part. A file stays in its part when other files come and go."""
        return zlib.crc32(file.encode()) % self.count == self.number - 1


def read_part(text: str) -> Part | str:
    """Return the part that `--part` names: a `Part`, or one of `NAMED_PARTS`."""
    if text in NAMED_PARTS:
        return text
    numbers = re.fullmatch(r"([0-9]{1,3})/([0-9]{1,3})", text)
    if numbers is None or not 1 <= int(numbers[1]) <= int(numbers[2]):
        raise pytest.UsageError(
            f"there is no part {text!r}: the parts are 1/N to N/N for any N, such as 2/4, {KUBERNETES} and {UNPINNED}"
        )
    return Part(int(numbers[1]), int(numbers[2]))


@functools.cache
def sets_of_file(file: Path) -> tuple[str, ...]:
    """Return the sets of the gate in which a file can have tests, by its text."""
    text = file.read_text()
    assignment = re.search(r"^pytestmark = (\[$(?s:.*?)^\]|.*)", text, re.MULTILINE)
    marks_of_file = assignment[1] if assignment else ""
    if re.search(r"pytest\.mark\.extra\b(?!\()", marks_of_file):
        return ()
    if "pytest.mark.costly" in marks_of_file:
        return (COSTLY,)
    if "pytest.mark.costly" in text:
        return (QUICK, COSTLY)
    return (QUICK,)


def set_of(item: pytest.Item) -> str:
    """Return the set of a test of the gate."""
    sets = sets_of_file(item.path)
    if len(sets) == 1:
        return sets[0]
    return COSTLY if item.get_closest_marker(COSTLY) else QUICK


def gate_among(items: Sequence[pytest.Item]) -> list[pytest.Item]:
    """Return the quick and the costly tests."""
    gate = []
    cases_seen: Counter[str] = Counter()
    for item in items:
        strides = [mark.kwargs.get("but_every") for mark in item.iter_markers("extra")]
        if None in strides:
            continue
        test = item.nodeid.partition("[")[0]
        if all(_is_kept(cases_seen[test], stride) for stride in strides):
            gate.append(item)
        cases_seen[test] += 1
    return gate


def _is_kept(index: int, stride: int) -> bool:
    """Keep the first case of the first block, the second of the second block, and so on.

    The same place in each block could always have the same value of a parameter, such as no power failure.
    """
    block, place = divmod(index, stride)
    return place == block % stride
