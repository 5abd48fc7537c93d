"""Writes the recordings and the log of a simulated run into a folder like that of a real run.

So the same commands read both: `zactor replay -r FOLDER` and `zactor logs -r FOLDER`. The recordings stay in memory
until the end, because the actors of a simulation must not see files come and go.
"""

from __future__ import annotations

import contextlib
import shutil
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec

from zactor.clocks.hlc import from_wall
from zactor.debug.crashes import Reports
from zactor.debug.runs.sim_info import FILE, Hit, SimProcessInfo, TrialNote
from zactor.kernel.formats.wire import decode_frame, unfolded
from zactor.kernel.scheduler import Kernel
from zactor.launchers.processes import file_stem
from zactor.live.home.folders import command_name, make_folder
from zactor.live.output.logs import Lines
from zactor.recording.file import MemoryRecording
from zactor.recording.recorder import Recorder
from zactor.sim import runner
from zactor.sim.guards.effects import real_folders_of
from zactor.sim.heap import WALL_NS
from zactor.sim.results.tally import Tally
from zactor.sim.runner import SeedPlan, SeedResult
from zactor.sim.world import Log, ProcessWorld, Simulation
from zactor.topology.model import Instance, Topology
from zactor.topology.trials import fault_without_time
from zactor.values.input.words import encode
from zactor.values.texts.event_names import TRUE_NS

LOG = "sim.jsonl"


class _Boot(NamedTuple):
    """The start of one incarnation of a simulated process."""

    at_ns: int
    world: ProcessWorld


def run_recorded(
    topology: Topology,
    plan: SeedPlan,
    folder: Path,
    listen: Callable[[Log], None] | None = None,
    *,
    tally: Tally | None = None,
    folder_for: Callable[[SeedResult], Path] | None = None,
) -> SeedResult:
    """Simulate a plan, write its log, recordings and crash reports into `folder`, and return the result.

    Each incarnation of each process is recorded, even with `record: off`.

    The new `folder` replaces an old folder as a whole. `listen` and `tally` are as in `runner.run`. Raises `DiskFull`.
    `folder_for` chooses the folder by the result: `folder` itself, or another one beside it.
    """
    make_folder(folder.parent)
    with tempfile.TemporaryDirectory(prefix=f"{folder.name}.", dir=folder.parent) as part:
        written = Path(part) / folder.name
        result = _run_into(written, topology, plan, listen, tally)
        if folder_for is not None:
            folder = folder_for(result)
        shutil.rmtree(folder, ignore_errors=True)
        with contextlib.suppress(OSError):  # another process has written the same run first
            written.rename(folder)
    with contextlib.suppress(OSError):  # on a full disk, `zactor why` writes the reports later
        Reports(folder, command_name()).write_all()
    return result


def note_place(folder: Path, result: SeedResult) -> None:
    """Add the place of a failure, which only a second run finds, to the folder of that same run."""
    with contextlib.suppress(FileNotFoundError):  # no process has started
        note = msgspec.json.decode((folder / FILE).read_bytes(), type=TrialNote)
        if result.place is not None and note.trace == result.trace:
            note.blamed = result.place.stop_at, result.place.replay
            (folder / FILE).write_bytes(encode(note))


def _run_into(
    folder: Path, topology: Topology, plan: SeedPlan, listen: Callable[[Log], None] | None, tally: Tally | None
) -> SeedResult:
    folder.mkdir(mode=0o700)
    recordings: dict[str, MemoryRecording] = {}
    boots: list[_Boot] = []
    in_flight: dict[str, list[int]] = {}
    client_notes = runner.client_notes(topology)

    def begin(kernel: Kernel, instances: Sequence[Instance]) -> None:
        assert isinstance(kernel.world, ProcessWorld)
        boots.append(_Boot(kernel.world.sim.now_ns, kernel.world))
        name = f"{file_stem(kernel.process)}.{kernel.incarnation}.rec"
        recordings[name] = MemoryRecording()
        notes = client_notes if kernel.process.startswith("@") else {}
        about = {"run": folder.name, "is_simulated": True, **notes}
        Recorder(kernel, recordings[name], lambda: {**about, "instances": list(instances)})

    lines = Lines(folder / LOG)

    def write_down(log: Log) -> None:
        at_ns, level, node, event, fields = log
        hlc = from_wall(WALL_NS + at_ns)  # for events without a timestamp of their own
        lines.add({"level": level, "hlc": hlc, "node": node, "event": event} | fields | {TRUE_NS: at_ns})
        if listen is not None:
            listen(log)

    def end(sim: Simulation) -> None:
        for process, frames in sim.network.in_flight().items():
            in_flight[process] = [letter.id for frame in frames for letter in unfolded(decode_frame(frame).letters)]

    result = runner.run(topology, plan, write_down, begin, tally=tally, ended=end)
    lines.close()
    for name, memory in recordings.items():
        memory.write(folder / name)
    if boots:
        drawn = runner.as_drawn(topology, plan.replicas, plan.sharding)
        (folder / FILE).write_bytes(encode(_trial_note(drawn, plan, result, boots, in_flight)))
    return result


def _trial_note(
    topology: Topology, plan: SeedPlan, result: SeedResult, boots: list[_Boot], in_flight: dict[str, list[int]]
) -> TrialNote:
    """Return the facts that only the simulator knows: the faults, the downtimes, and the drifts of the clocks."""
    sim = boots[0].world.sim
    end_ns = sim.now_ns + 1
    hits = []
    for at_ns, fault, names, others in sim.hits:
        hit = [name for name in names if "*" not in fault.nodes or name not in others]
        until_ns = min(at_ns + fault.for_ns, sim.healed_ns or end_ns)
        far = [name for name in others if name not in hit]
        text = fault_without_time(str(fault))
        hits.append(Hit(fault.do, text, at_ns, until_ns, hit, far))
    for at_ns, process in sim.ends:
        if not process.startswith("@"):  # a client that ends has only left
            restarts_ns = (boot.at_ns for boot in boots if boot.at_ns > at_ns and boot.world.process == process)
            hits.append(Hit("down", "down", at_ns, next(restarts_ns, end_ns), [process]))
    return TrialNote(
        name=topology.name,
        processes=msgspec.json.decode(encode(topology.processes), type=list[SimProcessInfo]),
        seed=result.seed,
        verdict=result.verdict,
        because=result.because,
        wall_ns=WALL_NS,
        hits=hits,
        drifts={process: clock.drifts for process, clock in sim.clocks.items()},
        wrong_ns=sim.wrong_ns,
        trace=result.trace,
        bounds=plan.bounds,
        in_flight=in_flight,
        has_package_readings=True,
        libraries=topology.sim.libraries if topology.sim else (),
        real_folders=real_folders_of(topology),
    )
