"""`zactor state recover` passes over the copies that are lost, and these confirm nothing afterwards."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.live.running import Launched, eventually, private_runtime, tried, zactor

pytestmark = pytest.mark.extra

COUNTER = """from zactor import Actor, method


class Counter(Actor, durable=True):
    count = 0

    @method
    def add(self) -> int:
        self.count += 1
        return self.count
"""
TOPOLOGY = "name: left\nnodes:\n  box: {kind: './counter.py:Counter', copies: 3}\n"


def test_old_copies_confirm_nothing_after_a_recovery(tmp_path: Path) -> None:
    def run(line: str, code: int = 0) -> str:
        return zactor(*line.split(), folder=tmp_path, code=code).stdout.strip()

    def add() -> str:
        return tried("ask", "box", "add", "--timeout", "4s", folder=tmp_path).stdout.strip()

    (tmp_path / "counter.py").write_text(COUNTER)
    with private_runtime(), Launched(tmp_path, TOPOLOGY) as launched:
        launched.ready()
        assert run("ask box add") == "1"
        eventually(lambda: run("ps box --json").count('"follower"') == 2)
        run("stop box/0 box/1")
        eventually(lambda: "goes on from" in run("state recover box"))
        assert run("ask box add") == "2"
        run("stop box/2")
        tried("start", "box/0", "box/1", "--timeout", "5s", folder=tmp_path)

        assert add() == ""

        run("start box/2")
        assert int(eventually(add)) >= 3


def test_a_recovery_passes_over_the_processes_that_hang(tmp_path: Path) -> None:
    def run(line: str) -> str:
        return zactor(*line.split(), folder=tmp_path).stdout.strip()

    (tmp_path / "counter.py").write_text(COUNTER)
    with private_runtime(), Launched(tmp_path, TOPOLOGY) as launched:
        launched.ready()
        assert run("ask box add") == "1"
        eventually(lambda: run("ps box --json").count('"lag":0') == 3)
        for name in ("box/0", "box/1"):
            run(f"fault pause {name} --for 10m")

        eventually(lambda: "goes on from" in run("state recover box"))

        assert run("ask box add --timeout 60s") == "2"
