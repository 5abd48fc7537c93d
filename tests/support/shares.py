"""Which tests `bin/test` runs, and which it leaves to `--all`.

A test with the mark `extra` is left out. Of a test with `share(n)`, every n-th case runs. The commit's hash chooses
where that count begins, so that successive commits run all cases, and each commit always runs the same ones.

On a class or a file, the mark counts all their tests together, but for those with a mark of their own.
"""

from __future__ import annotations

import subprocess
import zlib
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path

import pytest

NO_COMMIT = "0"
"""Chooses the share where there is no history, as in an unpacked source archive."""


def commit_at(root: Path) -> str:
    """Return the short hash of the commit that is checked out."""
    try:
        done = subprocess.run(["git", "rev-parse", "HEAD"], cwd=root, capture_output=True, text=True)
    except FileNotFoundError:
        return NO_COMMIT
    return done.stdout[:8] if done.returncode == 0 else NO_COMMIT


def share_of(cases: Sequence, one_in: int, test: str, commit: str) -> Sequence:
    """Return the cases of a test that run at a commit: one in so many, and at least one."""
    first = zlib.crc32(f"{commit} {test}".encode()) % min(one_in, len(cases))
    return cases[first::one_in]


def quick_among(items: Sequence[pytest.Item], commit: str | None) -> list[pytest.Item]:
    """Return the tests that are not `extra` and are in the share of a commit. None: in that of any commit."""
    usual = [item for item in items if item.get_closest_marker("extra") is None]
    if commit is None:
        return usual
    alike: dict[tuple[str, int], list[pytest.Item]] = defaultdict(list)
    for item in usual:
        marked, share = next(item.iter_markers_with_node("share"), (item, None))
        alike[marked.nodeid.partition("[")[0], 1 if share is None else share.args[0]].append(item)
    chosen = {case for (test, one_in), cases in alike.items() for case in share_of(cases, one_in, test, commit)}
    return [item for item in usual if item in chosen]
