"""zactor's own threads stay real in a process whose actor has called gevent's `patch_all()`."""

from __future__ import annotations

import importlib.util

import pytest

from tests.cli.transcript import Place
from tests.support.groups import installed_group

pytestmark = [pytest.mark.live, pytest.mark.extra]

TOOLS = """\
from gevent import monkey
monkey.patch_all()
import signal, subprocess, time
from zactor import Actor, method

class Tools(Actor):
    @method
    def blocked(self) -> int:
        time.sleep(0.05)
        return len(signal.pthread_sigmask(signal.SIG_BLOCK, []))

    @method
    def echo(self) -> str:
        return subprocess.run(["echo", "hello"], capture_output=True, text=True).stdout.strip()

    @method
    async def threads(self) -> int:
        calls = [self.in_thread(lambda: time.sleep(0.01) or 1) for _ in range(50)]
        return sum([await each for each in calls]) + sum([each async for each in self.iterate(iter((1, 2)))])

    @method
    async def files(self) -> int:
        await self.disk.replace("large", bytes(4 << 20))
        return len(await self.disk.read("large"))

class Counter(Actor, durable=True):
    count: int = 0

    @method
    def add(self) -> int:
        self.count += 1
        return self.count
"""


@pytest.mark.parametrize(
    ("node", "answers"),
    [
        ("{kind: ./tools.py:Tools}", {"blocked": "0", "echo": "hello", "threads": "53", "files": "4194304"}),
        pytest.param("{kind: ./tools.py:Counter, copies: 3}", {"add": "1"}, marks=pytest.mark.platform),
    ],
)
def test_an_actor_works_after_patch_all(monkeypatch: pytest.MonkeyPatch, node: str, answers: dict[str, str]) -> None:
    if importlib.util.find_spec("gevent") is None:
        monkeypatch.setenv("PYTHONPATH", str(installed_group("jobs")), prepend=":")
    place = Place()
    try:
        tools = TOOLS if "Counter" in node else TOOLS.partition("class Counter")[0]
        (place.folder / "tools.py").write_text(tools)
        (place.folder / "topology.yaml").write_text(f"name: patched\nnodes:\n  tools: {node}\n")
        assert place.run("zactor up -d").code == 0

        assert {name: place.run(f"zactor ask tools {name} --timeout 30s").out.strip() for name in answers} == answers
        assert place.run("zactor down").code == 0
    finally:
        place.close()
