"""Decides which failures halt a change, and remembers them, so that a repeated change halts at the same place.

A node that a change has broken is down when the command is repeated. The node then looks like any node that was broken
before, which must hold nothing up. So a file in the run's folder says which nodes each failure has held up, until the
failed instance is ready again. The launcher uses the file between its turns, and a command between its steps.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable
from pathlib import Path

import msgspec

from zactor.launchers.process_state import RequestOutcome
from zactor.topology.model import node_name


class Halts:
    """The failed instances of a run that have halted a change, each with the nodes that were held up."""

    def __init__(self, run_folder: Path) -> None:
        self._file = run_folder / "halts.json"

    def judge(self, outcome: RequestOutcome, waiting: Collection[str], excused: Collection[str] = ()) -> list[str]:
        """Return and remember the failed instances of an outcome that keep the `waiting` instances from changing."""
        failed = [name for name in outcome.not_done() if name not in excused]
        if not failed:
            return []
        related = self.related(failed, waiting)
        causes = [name for name in failed if name in related or name not in outcome.down_before]
        self.note(causes, waiting)
        return causes

    def related(self, names: Iterable[str], waiting: Collection[str]) -> list[str]:
        """Return the named instances that are replicas of the `waiting` instances, or have held those up before."""
        nodes = set(map(node_name, waiting))
        earlier = self.causes_for(waiting)
        return [name for name in names if node_name(name) in nodes or name in earlier]

    def causes_for(self, waiting: Collection[str]) -> list[str]:
        """Return the instances that have held up the nodes of the `waiting` instances, and were not ready since."""
        nodes = set(map(node_name, waiting))
        return [name for name, held in self._read().items() if held & nodes]

    def note(self, causes: Collection[str], waiting: Collection[str]) -> None:
        """Remember that the failures of the instances `causes` hold up the `waiting` instances."""
        if causes and waiting:
            halts = self._read()
            for name in causes:
                halts.setdefault(name, set()).update(map(node_name, waiting))
            self._write(halts)

    def forget(self, ready: str) -> None:
        """Forget the failure of an instance that has become ready."""
        halts = self._read()
        if halts.pop(ready, None):
            self._write(halts)

    def let_pass(self, first: Collection[str], later: Collection[str]) -> None:
        """Let no instance of `later` hold up the instances `first`, since a deploy can repair it only after those."""
        if causes := set(self.causes_for(first)).intersection(later):
            halts = self._read()
            for name in causes & halts.keys():
                halts[name].difference_update(map(node_name, first))
            self._write(halts)

    def _read(self) -> dict[str, set[str]]:
        try:
            return msgspec.json.decode(self._file.read_bytes(), type=dict[str, set[str]])
        except (OSError, msgspec.DecodeError):  # most runs have no such file
            return {}

    def _write(self, halts: dict[str, set[str]]) -> None:
        # A full disk must not hide the failure itself. Without the file, a failed replica still halts its own node.
        with contextlib.suppress(OSError):
            self._file.write_bytes(msgspec.json.encode(halts))
