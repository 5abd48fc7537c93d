"""Real processes: a group gets new code peer by peer, and only if that code can take over its state."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.deploys.project import Project, project_with, until
from zactor import AsyncClient, Failure, SessionClient

pytestmark = [pytest.mark.live, pytest.mark.extra]

METER = """
class Meter:
    def __init__(self):
        self.count = 0

    def apply(self, entries):
        return [self.step(entry.body) for entry in entries]

    def step(self, body):
        if body == b"odd":
            return b"as before"
        self.count += int(body)
        return b"ok"

    def query(self, body):
        return b"first %d" % self.count

    def snapshot(self):
        return iter([b"%d" % self.count])

    def restore(self, parts):
        self.count = int(b"".join(parts))

    def digest(self):
        return self.count

    def end_session(self, session):
        pass

    def events(self):
        return []
"""

TIMES = "heartbeat: 100ms, election_timeout: 1s"
SETTINGS = f'settings: {{machine: "./meter.py:Meter", {TIMES}}}'
LINKS = "links: {acceptors: acceptor, peers: meter}"
HOSTS = ", ".join(f"{name}: {{address: 127.0.0.{number}, folder: BASE/{name}}}" for number, name in enumerate("abc", 1))
NODES = {
    "raft": f"meter: {{kind: raft.peer, replicas: 3, {SETTINGS}}}",
    "paxos": f"meter: {{kind: paxos.peer, replicas: 3, {SETTINGS}}}",
    "roles": f"meter: {{kind: paxos.proposer, replicas: 2, {LINKS}, {SETTINGS}}}\n"
    f"  acceptor: {{kind: paxos.acceptor, replicas: 3, {LINKS}, settings: {{{TIMES}}}}}",
    "hosts": f"meter: {{kind: raft.peer, replicas: 3, hosts: [a, b, c], {SETTINGS}}}\nhosts: {{{HOSTS}}}",
    "alone": f"meter: {{kind: raft.peer, replicas: 1, {SETTINGS}}}",
    "shared": f"meter: {{kind: raft.peer, replicas: 3, {SETTINGS}}}\nprocesses: {{all: {{nodes: [meter]}}}}",
}
NEW_FORM = ('[b"%d"', '[b"count=%d"', "first", "second")
TOLERANT = ("join(parts))", 'join(parts).removeprefix(b"count="))')


def topology_of(project: Project, kind: str) -> str:
    return f"name: meter\nnodes:\n  {NODES[kind]}\n".replace("BASE", str(project.place.base))


@contextmanager
def running(kind: str, source: str = METER) -> Iterator[Project]:
    with project_with("meter", {"meter.py": source}) as project:
        project.write({"topology.yaml": topology_of(project, kind)})
        project.zactor("up -d")
        yield project


def submit(project: Project, *bodies: bytes, give_up_s: float = 30) -> bytes:
    """Submit the commands, and return the answer to a query."""

    async def work() -> bytes:
        async with AsyncClient(project.home) as client:
            meter = SessionClient(client, [client.ref(name) for name in client.names("meter")], give_up_s=give_up_s)
            for body in bodies:
                await meter.submit(body)
            return await meter.query(b"")

    return asyncio.run(work())


def refused(project: Project, words: str) -> str:
    before = project.pids()
    done = project.zactor(words, 1)
    assert project.pids() == before
    return done.err


@pytest.mark.parametrize("kind", NODES)
def test_code_that_cannot_take_over_is_refused_and_other_code_is_deployed(kind: str) -> None:
    plugin = "paxos" if kind in ("paxos", "roles") else "raft"
    with running(kind) as project:
        submit(project, b"1")
        project.zactor(f"{plugin} snapshot meter")
        submit(project, b"2", b"odd")

        project.edit("meter.py", *NEW_FORM, "join(parts))", 'join(parts).split(b"=")[1])')
        for words in ("up --code", "restart meter --dry-run", "restart --changed"):
            assert "meter.py:22: IndexError: list index out of range" in refused(project, words)
        project.edit("meter.py", '.split(b"=")[1]', "")
        assert "cannot restore a snapshot of its own" in refused(project, "up --code")
        project.edit("meter.py", *TOLERANT, "as before", "anew")
        assert "gives other answers to entry" in refused(project, "up --code")
        project.edit("meter.py", "anew", "as before", "+= int", "-= int")
        assert "reaches another state" in refused(project, "up --code")

        project.edit("meter.py", "-= int", "+= int")
        project.zactor("up --code")
        assert submit(project, b"1") == b"second 4"
        assert "cannot restore the snapshot of meter/" in refused(project, "up --back")


@pytest.mark.parametrize("kind", ["raft", "paxos", "roles"])
def test_a_deploy_stops_at_the_first_peer_that_answers_differently(kind: str) -> None:
    with running(kind) as project:
        submit(project, b"1")
        before = project.pids()
        project.edit("meter.py", "as before", "anew", "first", "second")
        # The check finds no such command in the log. It comes while the first peer starts.
        project.edit("meter.py", "class Meter", "import time\ntime.sleep(1)\nclass Meter")
        deploy = project.place.start("cd project; exec zactor up --code 2>&1")
        until(lambda: project.pids() != before)
        submit(project, b"odd")

        said = deploy.communicate()[0].decode()

        assert (deploy.returncode, "differently than the code of meter/" in said) == (1, True), said
        assert len(project.pids().items() - before.items()) == 1
        assert submit(project) == b"first 1"
        until(lambda: "the peers run different code" in project.zactor("ps").out)
        assert "other code than that of the files runs in meter/" in project.zactor("ps").out
        project.zactor("up --back")
        until(lambda: "WARNING" not in project.zactor("ps").out)


@pytest.mark.parametrize("kind", ["raft", "paxos"])
@pytest.mark.parametrize("has_snapshot", [False, True])
def test_a_deploy_fails_if_it_leaves_different_states_behind_equal_answers(kind: str, has_snapshot: bool) -> None:
    with running(kind) as project:
        before = project.pids()
        project.edit("meter.py", "+= int(body)", "+= 2 * int(body)")
        project.edit("meter.py", "class Meter", "import time\ntime.sleep(1)\nclass Meter")
        deploy = project.place.start("cd project; exec zactor up --code 2>&1")
        until(lambda: project.pids() != before)
        submit(project, b"1")
        if has_snapshot:  # else each peer applies the command again, with new code
            project.zactor(f"{kind} snapshot meter", None)

        said = deploy.communicate()[0].decode()

        assert (deploy.returncode, "its state differs" in said or "reaches another state" in said) == (1, True), said


@pytest.mark.parametrize("kind", ["raft", "paxos"])
def test_a_halted_group_restarts_together_with_code_that_gets_through_its_log(kind: str) -> None:
    with running(kind) as project:
        submit(project, b"1")
        with pytest.raises(Exception, match="halted"):
            submit(project, b"one", give_up_s=8)

        project.edit("meter.py", "first", "second")
        assert "ValueError: invalid literal" in refused(project, "restart meter")
        project.edit("meter.py", "int(body)", "int(body) if body.isdigit() else 0")
        project.zactor("restart meter")

        assert submit(project, b"1") == b"second 2"


TYPED = """
from zactor import Machine, Refused, method, query

class Meter(Machine):
    limit: int = 5
    count = 0

    @method
    def add(self, amount: int) -> int:
        if self.count + amount > self.limit:
            raise Refused("over the limit")
        self.count += amount
        return self.count
"""

NEXT_VERSION = """
class Meter(MeterV1, version=2):
    halves = 0

    def upgrade(self, old_version: int) -> None:
        self.halves = self.count // 0

    @query
    def read(self) -> list[int]:
        return [self.limit, self.halves]
"""


@pytest.mark.parametrize("kind", ["raft", "roles", "alone"])
def test_a_version_and_settings_of_a_typed_machine_are_tried_and_in_force_when_the_deploy_ends(kind: str) -> None:
    with running(kind, TYPED) as project:
        assert project.ask("meter add amount=4") == 4
        assert "over the limit" in project.zactor("ask meter add amount=4", 1).err

        project.edit("meter.py", "    count = 0", "    count = 0\n    halves = 0")
        assert "the attribute halves is new in version 1" in refused(project, "up --code")
        project.write({"meter.py": "\n" + TYPED.replace("Meter", "MeterV1") + NEXT_VERSION})
        assert "cannot upgrade the state of meter/" in refused(project, "up --code")

        project.edit("meter.py", "// 0", "* __import__('time').time_ns()")
        assert "`upgrade` gives another state each time" in refused(project, "up --code")

        project.edit("meter.py", "* __import__('time').time_ns()", "* 2")
        project.zactor("up --code")
        assert project.ask("meter read") == [5, 8]
        project.edit("topology.yaml", ':Meter",', ':Meter", machine_settings: {limit: 9},')
        project.zactor("up")
        assert project.ask("meter read") == [9, 8]


@pytest.mark.parametrize("kind", ["raft", "roles", "alone"])
def test_a_command_that_is_edited_while_the_group_is_down_does_not_change_the_past(kind: str) -> None:
    with running(kind, TYPED) as project:
        assert project.ask("meter add amount=1") == 1
        project.zactor("down")

        project.edit("meter.py", "self.count += amount", "self.count += 2 * amount")
        project.zactor("up -d")

        assert project.ask("meter add amount=1") == 3


@pytest.mark.parametrize("kind", ["raft", "roles", "alone"])
def test_a_machine_of_bytes_that_is_edited_while_the_group_is_down_must_apply_its_log_as_before(kind: str) -> None:
    with running(kind) as project:
        submit(project, b"3")
        project.zactor("down")

        project.edit("meter.py", "+= int", "-= int")
        project.zactor("up -d")
        until(lambda: "has halted" in project.zactor("ps", None).out)

        project.edit("meter.py", "-= int", "+= int", "first", "second")
        project.zactor("up --code")
        assert submit(project, b"1") == b"second 4"
        project.zactor("down")
        project.edit("meter.py", "second", "third")
        project.zactor("up -d")
        assert submit(project, b"1") == b"third 5"


@pytest.mark.parametrize("kind", ["alone", "hosts"])
def test_a_restored_group_takes_edited_code_only_after_the_former_code(kind: str) -> None:
    with running(kind, TYPED) as project:
        assert project.ask("meter add amount=1") == 1
        project.zactor("save backup")  # as a crash leaves the folders
        project.zactor("down")
        project.zactor("restore backup --yes")

        project.edit("meter.py", "self.count += amount", "self.count += 2 * amount")
        project.zactor("up -d")
        until(lambda: "has halted" in project.zactor("ps", None).out)

        project.zactor("up --back")
        assert "gives other answers to entry" in refused(project, "up --code")
        assert project.ask("meter add amount=1") == 2


@pytest.mark.parametrize(("kind", "replicas"), [("alone", "replicas: 1"), ("roles", "replicas: 2")])
def test_new_replicas_of_a_group_that_was_down_take_only_an_edit_that_does_the_same(kind: str, replicas: str) -> None:
    with running(kind) as project:
        submit(project, b"3")
        project.zactor("down")
        project.edit("meter.py", "+= int", "-= int")
        project.edit("topology.yaml", replicas, "replicas: 5")

        project.zactor("up -d")
        with pytest.raises(Failure):
            submit(project, give_up_s=8)

        project.zactor("down")
        project.edit("meter.py", "-= int", "+= int", "first", "second")
        project.zactor("up -d")
        assert submit(project, b"1") == b"second 4"


def test_a_deploy_restarts_a_peer_for_a_module_that_no_command_has_imported_yet() -> None:
    files = {"meter.py": METER + "\ndef report():\n    import helper\n", "helper.py": "LIMIT = 1\n"}
    with project_with("meter", files) as project:
        project.write({"topology.yaml": topology_of(project, "alone")})
        project.zactor("up -d")
        submit(project, b"3")
        project.edit("helper.py", "1", "2")

        assert "new code in helper.py" in project.zactor("up --code").out
        project.zactor("kill meter")

        assert submit(project) == b"first 3"


def test_a_deploy_gives_the_state_of_a_stopped_peer_another_form() -> None:
    with running("raft") as project:
        submit(project, b"3")
        project.zactor("stop meter/2")
        project.edit(
            "meter.py", "self.count = 0", "self.count = self.more = 0", "return self.count", "return -self.count"
        )

        project.zactor("up --code")
        project.zactor("start meter/2", None)

        assert submit(project, b"1") == b"first 4"
        project.zactor("raft transfer meter/2")  # a halted peer would not lead
        assert submit(project, b"1") == b"first 5"


@pytest.mark.parametrize("kind", ["alone", "hosts"])
def test_the_machine_of_an_installed_package_is_deployed(kind: str) -> None:
    files = {
        "../site-packages/meters.py": METER,
        "../site-packages/meters-1.0.dist-info/METADATA": "Name: meters\nVersion: 1.0\n",
        "../site-packages/meters-1.0.dist-info/entry_points.txt": "[zactor.machines]\nmeters.meter = meters:Meter\n",
    }
    with project_with("meter", files) as project:
        project.write({"topology.yaml": topology_of(project, kind).replace("./meter.py:Meter", "meters.meter")})
        project.place.environment["PYTHONPATH"] = str(project.folder.parent / "site-packages")
        project.zactor("up -d")
        project.edit("../site-packages/meters.py", "first", "second")

        assert "~ meter/0: new code in meters.py" in project.zactor("up --code").out
        assert submit(project) == b"second 0"
