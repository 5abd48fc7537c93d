"""Running peers of 0.6.0 and of this version change their members under writes, with leaders of both."""

from __future__ import annotations

import json
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.compatibility.upgraded import Installation
from tests.live.running import eventually
from tests.support.older import ROOT

pytestmark = [pytest.mark.live, pytest.mark.extra]

TOPOLOGY = """\
name: mixed
nodes:
  %(node)s:
    kind: %(protocol)s.peer
    replicas: %(replicas)d
    links: {peers: %(node)s}
    settings: {machine: kv.store, heartbeat: 100ms, election_timeout: 1s}
"""

WRITER = """\
import asyncio, itertools, pathlib, sys
from nodes.kv import connect
from zactor import Failure

async def main():
    answered = []
    numbers = itertools.count()
    while not pathlib.Path("enough").exists():
        try:
            async with connect("mixed", give_up_s=5) as kv:  # anew, since the node is renamed
                for key in [b"%d" % next(numbers) for _ in range(10)]:
                    await kv.put(key, key)
                    answered.append(key)
                    await asyncio.sleep(0.05)
        except Exception:
            await asyncio.sleep(0.2)
    async with connect("mixed") as kv:
        _, items = await kv.copy()
    stored = {item.key for item in items if item.value == item.key and item.version == 1}
    print(len(answered), len(set(answered) - stored))

asyncio.run(main())
"""


def number_of(identity: str) -> int:
    return int(identity.partition("/")[2].partition("~")[0])


class Group:
    """An operator of a group that begins on 0.6.0. A peer that starts has the version that is installed."""

    def __init__(self, installation: Installation, protocol: str) -> None:
        self.installation = installation
        self.protocol = protocol
        self.node = "kv"
        self.replicas = 3

    def run(self, line: str) -> str:
        return self.installation.zactor(line).out

    def up(self, replicas: int, was: str = "") -> None:
        self.replicas = replicas
        text = TOPOLOGY % {"node": self.node, "protocol": self.protocol, "replicas": replicas}
        (self.installation.place.folder / "mixed.yaml").write_text(text + (f"    was: {was}\n" if was else ""))
        self.run("up -d mixed.yaml --timeout 120s")

    def restart(self, code: Path, *numbers: int) -> None:
        self.installation.install(code)
        for number in numbers:
            self.run(f"restart {self.node}/{number} --timeout 120s")

    def status(self) -> list[dict]:
        line = f"PYTHONPATH={ROOT} {sys.executable} -P -m zactor.cli.main {self.protocol} status --json"
        return [json.loads(each) for each in self.installation.place.shell(line).out.splitlines()]

    def leader(self) -> int:
        names = [each["name"] for each in self.status() if each.get("role") == "leader"]
        return number_of(names[0]) if len(names) == 1 else -1

    def let_lead(self, *numbers: int) -> None:
        """Let one of these peers lead."""
        leaders = []
        for _ in range(20):
            if (leader := self.leader()) in numbers:
                return
            leaders.append(leader)
            if self.protocol == "raft":
                self.run(f"raft transfer {self.node}/{numbers[0]}")
            elif leader >= 0:
                self.run("paxos resign")
        raise AssertionError(f"none of {numbers} leads, but {leaders}: {self.status()}")

    def remove(self, number: int) -> None:
        others = " ".join(f"{self.node}/{each}" for each in sorted(self.voters() - {number}))
        self.run(f"raft remove {self.node}/{number}" if self.protocol == "raft" else f"paxos reconfigure {others}")

    def voters(self) -> set[int]:
        found = self.status()
        if self.protocol == "paxos":
            names = [each["name"] for each in found if each.get("is_acceptor")]
        else:
            names = next((each["members"]["voters"] for each in found if each.get("role") == "leader"), [])
        return set(map(number_of, names))

    def stays(self, *numbers: int) -> None:
        """Check that the group comes to these voters, and has them after several looks of its leader."""
        eventually(lambda: self.voters() == {*numbers}, 60)
        time.sleep(2.0)
        assert self.voters() == {*numbers}


@pytest.fixture(params=["raft", "paxos"])
def group(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Group]:
    with Installation("0.6.0", "", tmp_path_factory) as installation:
        group = Group(installation, request.param)
        group.up(3)
        folder = installation.place.folder
        (folder / "writer.py").write_text(WRITER)
        environment = installation.place.environment | {"PYTHONPATH": str(ROOT)}
        command = [sys.executable, "writer.py"]
        with subprocess.Popen(command, cwd=folder, env=environment, stdout=subprocess.PIPE, text=True) as writer:
            try:
                yield group
                (folder / "enough").touch()
                answered, lost = map(int, writer.communicate(timeout=60)[0].split())
                assert (answered > 50, lost) == (True, 0)
                assert group.run("logs --level error") == ""
            finally:
                writer.kill()


def test_a_removal_under_0_6_0_outlives_the_upgrade_and_a_new_name(group: Group) -> None:
    group.restart(ROOT, 0)
    group.let_lead(1, 2)
    group.installation.install(group.installation.older)
    group.up(5)
    group.remove(4)

    group.let_lead(0)
    group.stays(0, 1, 2, 3)
    group.restart(ROOT, 1, 2, 3, 4)
    group.stays(0, 1, 2, 3)

    group.node = "store"
    group.up(5, was="kv")
    group.stays(0, 1, 2, 3)
    group.up(3)
    group.up(5)
    group.stays(0, 1, 2, 3, 4)


def test_leaders_of_both_versions_go_on_with_the_changes_of_the_other(group: Group) -> None:
    group.restart(ROOT, 0)
    group.let_lead(0)
    group.up(5)  # only the peers 1 and 2 are old
    group.let_lead(0, 3)
    group.remove(4)
    group.stays(0, 1, 2, 3)

    group.run("stop kv/4")  # in Paxos, it runs for leader at the same moment as kv/1, and may always win
    group.let_lead(1, 2)
    group.run("start kv/4")
    group.stays(0, 1, 2, 3)
    group.remove(3)
    group.run("stop kv/3")  # in Paxos, two peers that are no acceptors would hand over only to each other
    group.let_lead(0)
    group.run("start kv/3")
    group.stays(0, 1, 2)

    group.up(3)
    group.let_lead(1, 2)
    group.up(4)
    group.stays(0, 1, 2, 3)
    group.up(2)
    group.stays(0, 1)


def test_a_removal_outlives_the_way_back_to_0_6_0_with_a_new_name(group: Group) -> None:
    group.restart(ROOT, 0, 1, 2)
    group.up(4)
    group.remove(3)
    group.stays(0, 1, 2)

    group.installation.install(group.installation.older)
    group.node = "store"
    group.up(4, was="kv")

    group.stays(0, 1, 2)


def test_peers_of_0_6_0_join_a_peer_that_this_version_has_recovered(group: Group) -> None:
    group.run("kv put before recovery")
    group.restart(ROOT, 0)
    eventually(lambda: "recovery" in group.run("kv get before"))
    group.let_lead(0)  # so it has all answered writes
    group.run("stop kv/1 kv/2")
    group.run("restart kv/0")
    group.run(f"{group.protocol} recover kv/0 --yes")

    group.installation.install(group.installation.older)
    group.run("start kv/1 kv/2")

    group.stays(0, 1, 2)
    group.let_lead(1, 2)
    assert group.run("kv get before").strip() == "recovery"
