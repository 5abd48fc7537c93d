"""Recordings and logs of a simulated run, in a folder like that of a real run.

So the same commands read both: `zactor replay -r FOLDER` and `zactor logs -r FOLDER`. Everything stays in memory until
the end, because the actors of a simulation must not see files come and go.
"""

from __future__ import annotations

import contextlib
import shutil
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path

import msgspec

from zactor.clocks.hlc import from_wall
from zactor.debug.crashes import Reports
from zactor.debug.sim_info import FILE, TRUE_NS, Hit, SimProcessInfo, TrialNote
from zactor.home.folders import command_name, make_folder
from zactor.kernel.scheduler import Kernel
from zactor.launchers.processes import file_stem
from zactor.live.logs import Lines
from zactor.recording.file import MemoryRecording
from zactor.recording.recorder import Recorder
from zactor.sim import runner
from zactor.sim.heap import WALL_NS
from zactor.sim.runner import SeedPlan, SeedResult
from zactor.sim.world import Log, ProcessWorld
from zactor.topology.model import Instance, Topology
from zactor.values.words import encode

LOG = "sim.jsonl"


def run_recorded(
    topology: Topology, plan: SeedPlan, folder: Path, listen: Callable[[Log], None] | None = None
) -> SeedResult:
    """Run a plan, and write a recording of each incarnation of each process into a folder, even with `record: off`.

    Old files in the folder are removed. Raises `DiskFull` when it finds no room.
    """
    make_folder(folder.parent)
    with tempfile.TemporaryDirectory(prefix=f"{folder.name}.", dir=folder.parent) as part:
        result = _run_into(Path(part) / folder.name, topology, plan, listen)
        shutil.rmtree(folder, ignore_errors=True)
        with contextlib.suppress(OSError):  # another process ran the same, and was faster
            (Path(part) / folder.name).rename(folder)
    with contextlib.suppress(OSError):  # `zactor why` writes them when there is room
        Reports(folder, command_name()).write_all()
    return result


def _run_into(folder: Path, topology: Topology, plan: SeedPlan, listen: Callable[[Log], None] | None) -> SeedResult:
    folder.mkdir(mode=0o700)
    recordings: dict[str, MemoryRecording] = {}
    boots: list[tuple[int, ProcessWorld]] = []

    def begin(kernel: Kernel, instances: Sequence[Instance]) -> None:
        assert isinstance(kernel.world, ProcessWorld)
        boots.append((kernel.world.sim.now_ns, kernel.world))
        name = f"{file_stem(kernel.process)}.{kernel.incarnation}.rec"
        recordings[name] = sink = MemoryRecording()
        Recorder(kernel, sink, lambda: {"run": folder.name, "instances": list(instances)})

    lines = Lines(folder / LOG)

    def write_down(log: Log) -> None:
        at_ns, level, node, event, fields = log
        hlc = from_wall(WALL_NS + at_ns)  # for events without a timestamp of their own
        lines.add({"level": level, "hlc": hlc, "node": node, "event": event} | fields | {TRUE_NS: at_ns})
        if listen is not None:
            listen(log)

    result = runner.run(topology, plan, write_down, begin)
    lines.close()
    for name, memory in recordings.items():
        memory.write(folder / name)
    if boots:
        drawn = runner.as_drawn(topology, plan.replicas, plan.sharding)
        (folder / FILE).write_bytes(encode(_note(drawn, result, boots)))
    return result


def _note(topology: Topology, result: SeedResult, boots: list[tuple[int, ProcessWorld]]) -> TrialNote:
    sim = boots[0][1].sim
    end_ns, hits = sim.now_ns + 1, []
    for at_ns, fault, names, others in sim.hits:
        hit = [name for name in names if "*" not in fault.nodes or name not in others]
        until_ns = min(at_ns + fault.for_ns, sim.healed_ns or end_ns)
        far = [name for name in others if name not in hit]
        hits.append(Hit(fault.do, str(fault).partition(" s ")[2], at_ns, until_ns, hit, far))
    for at_ns, process in (each for each in sim.ends if each[1][:1] != "@"):  # clients only leave
        back_ns = next((when for when, world in boots if when > at_ns and world.process == process), end_ns)
        hits.append(Hit("down", "down", at_ns, back_ns, [process]))
    processes = msgspec.json.decode(encode(topology.processes), type=list[SimProcessInfo])
    drifts = {process: clock.drifts for process, clock in sim.clocks.items()}
    ending = result.seed, result.verdict, result.because
    return TrialNote(topology.name, processes, *ending, WALL_NS, hits, drifts, sim.wrong_ns, result.trace)
