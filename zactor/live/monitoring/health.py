"""The health check of a live process: collects early warnings of nodes and disk, and logs their beginnings and ends.

The check runs beside the kernel, and gives no actor an input. So it changes no recording and no simulation.
"""

from __future__ import annotations

import os
from collections.abc import Collection
from pathlib import Path
from time import monotonic
from typing import Protocol, cast

from zactor.kernel.interface import OwnedKernel
from zactor.kernel.queries.inspection import all_warnings, degrading_warnings, report_warnings_by
from zactor.live.state.disk import DiskWarnings
from zactor.storage.statefolder import PLACEMENT_NAME

LOOK_S = 1.0

LOOKS_MIN = 3
"""Checks in a row that must find a warning before it is shown. So a start or a quick restart causes no warning."""

BEGINNING_S = {"in progress": 10.0, "held up": 3.0, "done": 0.0}
"""Seconds for which a node waits for its shards to begin, by their `Beginning`. Then the node is `degraded`."""

BEGINNING_LOOK_S = 0.01

FREE_SHARE_MIN = 0.1
FREE_BYTES_MIN = 5 << 30
"""A disk is nearly full when its free space is below both this share and this size."""


class _Placement(Protocol):
    """The child actor `PLACEMENT_NAME` of a node with shards, which knows whether the shards have begun to serve."""

    @property
    def beginning(self) -> str:
        """Whether the shards have begun: a key of `BEGINNING_S`."""


class HealthCheck:
    """Finds the warnings that `ps` shows. `state` is the folder of the nodes' files."""

    def __init__(self, kernel: OwnedKernel, state: Path, disk: DiskWarnings | None = None) -> None:
        self._kernel = kernel
        self._state = state
        self._disk_warnings = disk or DiskWarnings()
        self._looks: dict[tuple[str, str], int] = {}
        self._lasting: dict[str, dict[str, str]] = {}  # by node

    def degradation(self, node: str) -> str:
        """Return why a node is `degraded` now, or ""."""
        cell = self._kernel.cells.get(node)
        return "" if cell is None else next(iter(degrading_warnings(cell).values()), "")

    def is_beginning(self, node: str, waited_s: float) -> bool:
        """Return whether a node with shards should not be called ready yet, since its shards are about to begin."""
        placement = self._kernel.cells.get(f"{node}/{PLACEMENT_NAME}")
        if placement is None:
            return False
        beginning = cast("_Placement", placement.actor).beginning if placement.state == "ready" else "in progress"
        return waited_s < BEGINNING_S[beginning]

    def look(self, nodes: Collection[str], keeping: Collection[str], sampled: os.statvfs_result | None = None) -> None:
        """Check the warnings of all `nodes` once, and log each warning that begins or ends.

        A warning begins when `LOOKS_MIN` checks in a row find it. Disk warnings go to the nodes in `keeping`, which
        have files. With the `sampled` figures of the disk, the check does not ask the disk, which may hang.
        """
        kernel = self._kernel
        disk = self._disk(sampled) | self._disk_warnings.found(monotonic()) if keeping else {}
        found: dict[tuple[str, str], str] = {}
        for node in nodes:
            if node in kernel.cells:
                of_disk = disk if node in keeping else {}
                for name, text in (of_disk | all_warnings(kernel.cells[node])).items():
                    found[node, name] = text
        for (node, name), looks in self._looks.items():
            if looks >= LOOKS_MIN and (node, name) not in found:
                kernel.world.log("info", node, "warning_ended", {"warning": name})
        self._looks = {each: self._looks.get(each, 0) + 1 for each in found}
        self._lasting = {}
        for (node, name), looks in self._looks.items():
            if looks == LOOKS_MIN:
                kernel.world.log("warning", node, "warning_begun", {"warning": name, "because": found[node, name]})
            if looks >= LOOKS_MIN:
                self._lasting.setdefault(node, {})[name] = found[node, name]
                report_warnings_by(kernel.cells[node], self.warnings_of)

    def warnings_of(self, node: str) -> dict[str, str]:
        """Return the warnings of a node that have lasted for `LOOKS_MIN` checks, by name."""
        return self._lasting.get(node, {})

    def _disk(self, sampled: os.statvfs_result | None) -> dict[str, str]:
        try:
            disk = sampled or os.statvfs(self._state)
        except OSError as problem:
            return {"disk_unreadable": f"{self._state}: {problem.strerror}"}
        free = disk.f_bavail * disk.f_frsize
        size = disk.f_blocks * disk.f_frsize
        if free >= min(FREE_SHARE_MIN * size, FREE_BYTES_MIN):
            return {}
        return {"disk_nearly_full": f"{free >> 20:,} of {size >> 20:,} MiB are free"}
