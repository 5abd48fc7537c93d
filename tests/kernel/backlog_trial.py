"""What the trial of streams checks inside the kernel: a reader that is behind holds up its workers, for a while."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from pathlib import Path

from zactor import Actor
from zactor.topology.plugins import registry

EXAMPLES = Path(__file__).parents[2] / "configs/trials"
Reader = registry.find("./counting.py:Reader", EXAMPLES)
FLOOD_BYTES = sys.modules[Reader.__module__].FLOOD_BYTES


class PausingReader(Reader):
    async def pause_reading(self, seconds: float) -> None:
        """Leave large items at their senders, as a gateway with slow callers does."""
        backlogs = self._cell.kernel.backlogs
        backlogs.pause(True)
        try:
            await self.sleep(seconds)
        finally:
            backlogs.pause(False)


def workers_wait_for_their_readers(actors: Mapping[str, Actor]) -> str | None:
    for name, actor in actors.items():
        if name.startswith("worker"):
            for link, reader in actor._cell.kernel.backlogs.readers.items():
                if reader.unsent_bytes > reader.behind_bytes + 2 * FLOOD_BYTES:
                    return f"{name} has gone on, though {reader.unsent_bytes} bytes wait for {link.process}"
    return None


workers_wait_for_their_readers.is_local = True  # type: ignore[attr-defined]


def nobody_waits_for_a_reader(actors: Mapping[str, Actor]) -> str | None:
    waiting = [name for name, actor in actors.items() if actor._cell.deferred is not None]
    return f"{', '.join(waiting)} still put off work for a reader" if waiting else None
