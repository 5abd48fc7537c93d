"""The recording of a live process, and the removal of recordings for a purge."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from zactor.kernel.formats.layouts import Layout
from zactor.kernel.scheduler import Kernel
from zactor.live.assignment import Assignment
from zactor.live.world import LiveWorld
from zactor.plugins import kept_code
from zactor.recording.file import RING_BYTES, Mapped
from zactor.recording.firstfailure import put_aside, sibling
from zactor.recording.recorder import Recorder
from zactor.recording.removal import remove_recordings
from zactor.topology.model import Instance


class ProcessRecording:
    """Records the nodes of one process. After repeated failures, the first and the last recording are kept."""

    def __init__(self, world: LiveWorld, assignment: Assignment, instances: Mapping[str, Instance]) -> None:
        self._world = world
        self._assignment = assignment
        self._instances = instances
        self._path = Path(assignment.recording)
        self._recorder: Recorder | None = None
        self.layouts: dict[str, Layout] = {}  # of the messages of the recorded nodes

    def begin(self) -> None:
        """Begin to record, unless all nodes have `record: off`. One node with `record: full` turns the ring off.

        Without `full`, the recording of the incarnation before the last is removed; after a failure it may be put
        aside.
        """
        wanted = {instance.record for instance in self._assignment.instances}
        sink = None
        if wanted - {"off"}:
            sink = Mapped(self._path, 0 if "full" in wanted else RING_BYTES)
            sink.put_aside = self._keep_failure
            self._recorder = Recorder(self._world.kernel, sink, self._head)
        self._world.recordings = LiveRecordings(self._world.kernel, self._path, sink)
        if "full" not in wanted:
            older = self._assignment.incarnation - 2
            if older in self._assignment.failed:
                put_aside(sibling(self._path, older))
            with contextlib.suppress(OSError):
                sibling(self._path, older).unlink()

    def close(self) -> None:
        if self._recorder is not None:
            self._recorder.close()

    def _keep_failure(self) -> bool:
        """Copy the recording, a ring buffer, before its first failure is overwritten. Return whether it was copied."""
        life = self._world.kernel.life
        has_failed = life.has_failed
        life.has_failed = False
        before = self._assignment.incarnation - 1
        if has_failed and before in self._assignment.failed:
            put_aside(sibling(self._path, before))
        return has_failed and put_aside(self._path)

    def _head(self) -> dict[str, Any]:
        """Return the facts that a replay needs at the head of the recording."""
        return {
            "run": self._assignment.run,
            "instances": list(self._instances.values()),
            "layouts": self.layouts,
            "boot": self._world.boot,
            "is_on_hold": self._assignment.is_on_hold,
            "kept_code": "" if kept_code.imported is None else kept_code.imported.known_as,
        }


class LiveRecordings:
    """Removes a topology's recordings for a purge. `sink` writes this process's recording at `path`, or is None."""

    def __init__(self, kernel: Kernel, path: Path, sink: Mapped | None) -> None:
        self._kernel = kernel
        self._path = path
        self._sink = sink
        self._runs = path.parent.parent

    def begin_anew(self) -> list[str]:
        """Remove the recording of this process, and go on in a new file. Return the failures."""
        if isinstance(self._kernel.tap, Recorder):
            self._kernel.tap.write_waiting()
        try:
            self._path.unlink(missing_ok=True)
        except OSError as error:
            return [f"{self._path} cannot be removed: {error.strerror}"]
        recorder = self._kernel.tap
        if self._sink is not None and isinstance(recorder, Recorder):  # else a full disk has ended the recording
            recorder.begin_anew(self._sink.begin_file)
        return []

    def remove_all(self, node: str) -> list[str]:
        """Remove all other recordings of a node on this host, in any thread. Return the failures."""
        return remove_recordings(self._runs, node, dict(self._kernel.peers.nodes))

    def states_aside(self, node: str) -> list[str]:
        """Describe the older states of a node that a launcher has put aside on this host, in any thread."""
        is_of_node = re.compile(rf"{re.escape(node)}(\.\d+)+").fullmatch
        return [
            f"the older state {path}" for path in sorted(self._runs.parent.glob("aside/*")) if is_of_node(path.name)
        ]
