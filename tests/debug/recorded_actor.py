"""One actor in virtual time, recorded into a folder that `zactor replay -r` takes."""

from __future__ import annotations

from functools import partial

from tests.debug import changing_kinds as kinds
from zactor.message import format_id
from zactor.recording.file import Mapped
from zactor.recording.recorder import Recorder
from zactor.sim.virtual import Virtual
from zactor.topology.model import Instance


class Recorded:
    """One recorded process with the node `a` and an exchange, and a client."""

    def __init__(self, folder, kind, ring=0):
        self.folder = folder
        self.virtual = Virtual(3)
        self._kind = kind
        self._ring = ring
        self._recorders = []
        self._fill(self.virtual.add("p"))
        self.virtual.add("@client")
        self.virtual.start()
        self.virtual.run(seconds=0.1)
        self.outside = self.virtual.outside("@client")

    def _fill(self, kernel):
        instance = Instance("a", "a", f"{self._kind.__module__}:{self._kind.__name__}", "", {}, {}, None)
        sink = Mapped(self.folder / f"p.{kernel.incarnation}.rec", 2 * self._ring, self._ring or 1 << 20)
        self._recorders.append(Recorder(kernel, sink, partial(dict, run="r", instances=[instance])))
        kernel.life.add("a", self._kind, links={"exchange": "exchange"} if self._kind is kinds.Till else {})
        kernel.life.add("exchange", kinds.Exchange)

    def send(self, *messages):
        """Ask the messages at once, and return the id of the last one."""
        waits = [self.outside.ask(self.outside.to("a"), message, 20) for message in messages]
        self.virtual.run(seconds=1)
        return format_id(waits[-1].id)

    def crash(self, seconds=1):
        self.virtual.kill("p")
        self._fill(self.virtual.restart("p"))
        self.virtual.start()
        self.virtual.run(seconds=seconds)

    def end(self):
        for recorder in self._recorders:
            recorder.close()
