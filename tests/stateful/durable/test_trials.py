"""One seed of the trial of durable actors, and its replay. `bin/fuzz durable` runs more."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.support.trials import ROOT
from zactor.debug.replays.replay import Replay
from zactor.kernel.scheduler import Kernel
from zactor.recording.file import MemoryRecording, read
from zactor.recording.recorder import Recorder
from zactor.sim.runner import plan_of, run
from zactor.topology.model import Instance
from zactor.topology.read import load

pytestmark = pytest.mark.extra


def test_a_seed_finds_nothing_wrong_and_each_life_of_a_durable_actor_replays(tmp_path: Path) -> None:
    topology = load(ROOT / "configs" / "trials" / "durable-trial.yaml")
    tapes: list[tuple[MemoryRecording, list[str]]] = []

    def record(kernel: Kernel, instances: Sequence[Instance]) -> None:
        tapes.append((MemoryRecording(), [each.name for each in instances if each.durable or each.name == "@client-0"]))
        Recorder(kernel, tapes[-1][0])

    result = run(topology, plan_of(topology, 3), booted=record)

    assert (result.verdict, result.because) == ("ok", "")
    outputs = 0
    for number, (tape, names) in enumerate(tapes):
        for name in names if tape.records else ():
            path = tmp_path / f"{number}.{len(name)}.rec"
            tape.write(path)
            outcome = Replay(read(path), name).run()
            assert outcome.difference is None
            outputs += outcome.outputs
    assert outputs > 500
