"""`lost` has a bound for the mailbox and the running handler of a process that was killed."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.live.running import eventually, zactor

pytestmark = [pytest.mark.live, pytest.mark.extra]

FILE = ("-t", "topology.yaml")

OFFICE = """
from zactor import Actor, Message, on


class Job(Message[None]):
    pass


class Submit(Message[None]):
    pass


class Printer(Actor):
    @on
    def submit(self, message: Submit) -> None:
        for _ in range(20):
            self.tell(self.ref, Job())

    @on
    async def job(self, message: Job) -> None:
        await self.sleep(300)
"""


def test_messages_that_waited_at_a_kill_are_within_the_bound(tmp_path: Path) -> None:
    (tmp_path / "office.py").write_text(OFFICE)
    (tmp_path / "topology.yaml").write_text("name: office\nnodes:\n  printer: {kind: ./office.py:Printer}\n")
    zactor("up", "-d", "topology.yaml", folder=tmp_path)
    try:
        zactor("ask", *FILE, "--timeout", "60s", "printer", "Submit", folder=tmp_path)
        zactor("kill", *FILE, "printer", folder=tmp_path)
        bound = re.compile(r"up to (\d+) messages were in the mailboxes and handlers of printer")
        found = eventually(lambda: bound.search(zactor("lost", *FILE, folder=tmp_path).stdout))
    finally:
        zactor("down", *FILE, folder=tmp_path)

    assert found is not None
    assert 19 <= int(found[1]) <= 40
