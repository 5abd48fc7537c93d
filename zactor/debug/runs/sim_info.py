"""The file `trial.json` of a simulated run, with the facts that only the simulator knows: verdict, true time,
faults.
"""

from __future__ import annotations

import msgspec

from zactor.recording.scan import RecordedNode

FILE = "trial.json"


class SimProcessInfo(msgspec.Struct):
    """A process of a topology, with its instances and its host, for diagrams."""

    name: str
    instances: list[RecordedNode]
    host: str = ""


class Hit(msgspec.Struct):
    """A simulated fault of `processes`, or of their connections to `others`. `do` is "down" for a process's
    downtime.
    """

    do: str
    text: str
    at_ns: int
    until_ns: int
    processes: list[str]
    others: list[str] = []


class TrialNote(msgspec.Struct):
    """The content of `trial.json`. Times count from the run's start, `wall_ns`. A real run's `run.json` also fits."""

    name: str = ""
    processes: list[SimProcessInfo] = []
    seed: int | None = None
    verdict: str = ""
    because: str = ""
    wall_ns: int = 0
    hits: list[Hit] = []
    drifts: dict[str, list[tuple[int, int, int]]] = {}
    """For each process and each change of its clock's rate: the reading, the true time, and the new drift in ppb."""
    wrong_ns: int | None = None
    """The time at which an invariant was first broken."""
    blamed: tuple[str, str] = ("", "")
    """The id and the receiver of the message at which the run went wrong, as `zactor sim` names them."""
    trace: str = ""
    bounds: dict[str, int] = {}
    """The tiny values that internal bounds had in the run. A replay needs the same values."""
    in_flight: dict[str, list[int]] = {}
    """For each process that ran when the simulation ended: the ids of the messages that were on their way to it."""
    has_package_readings: bool = False
    """Whether the recordings have the times and the random numbers that installed packages got."""
    libraries: tuple[str, ...] = ()
    """The modules and packages that the run has treated as installed."""
    real_folders: tuple[str, ...] = ()
    """The absolute paths of the folders whose real files the actors could use."""

    def true_ns(self, process: str, reading_ns: int) -> int:
        """Return the true time at which the monotonic clock of a process showed a reading."""
        drifts = [(0, 0, 0), *self.drifts.get(process, ())]
        shown_ns, true_ns, ppb = next(each for each in reversed(drifts) if each[0] <= max(reading_ns, 0))
        return int(true_ns + round((reading_ns - shown_ns) / (1 + ppb / 1e9)))
