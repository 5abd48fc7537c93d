"""A live process that connects to no other one, and runs a scenario within the test."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

from tests.launchers.story import instance
from tests.live.loops import run_checked
from zactor.live.assignment import Assignment, ProcessReport
from zactor.live.process import NodeProcess
from zactor.values.secrets.secret import Secret


@pytest.fixture(autouse=True)
def as_before(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """A process takes over some hooks of the interpreter. No disk is waited for, and no pause ends by itself."""
    monkeypatch.setattr("zactor.live.state.disk.HELD_S", 600.0)
    monkeypatch.setattr("zactor.recording.file.FREE_BYTES_MIN", 0)
    for name in ("on_reveal", "masked"):
        monkeypatch.setattr(Secret, name, vars(Secret)[name])
    hooks = sys.get_asyncgen_hooks()
    yield
    sys.set_asyncgen_hooks(*hooks)


def reports_of(
    folder: Path, scenario: Callable[[NodeProcess], object], *names: str, record: str = "off", **given: Any
) -> list[ProcessReport]:
    """Make a process with these nodes, give it to a scenario, and close it. An async scenario stops it itself."""
    given.setdefault("incarnation", 1)
    assignment = Assignment(
        topology="t",
        cluster="cluster",
        run="run",
        process="p",
        number=1,
        transport="ipc",
        socket=str(folder / "socket.2"),
        state=str(folder / "state"),
        log=str(folder / "p.log"),
        recording=str(folder / f"p.{given['incarnation']}.rec"),
        instances=tuple(msgspec.structs.replace(instance(name), record=record) for name in names or ("a",)),
        peer_timeout_ns=0,
        **given,
    )
    reports: list[ProcessReport] = []

    async def main() -> None:
        process = NodeProcess(assignment, reports.append)
        if inspect.iscoroutinefunction(scenario):
            await scenario(process)
            return
        try:
            scenario(process)
        finally:
            await process.close()

    run_checked(main())
    assert not [each for each in Path("/dev/fd").iterdir() if folder in each.resolve().parents], "files stay open"
    return reports
