"""The `Recordings` of a live process: the files that a purge removes or names."""

from __future__ import annotations

import re
from pathlib import Path

from zactor.kernel.scheduler import Kernel
from zactor.recording.file import Mapped
from zactor.recording.recorder import Recorder
from zactor.recording.removal import remove_recordings


class LiveRecordings:
    """The recordings in the folder of a topology. `path` is that of this process, and `sink` writes it, if any does."""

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
