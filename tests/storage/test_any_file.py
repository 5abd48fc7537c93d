"""Any one file, damaged in any way: three copies lose no answered write, and one copy is whole or names the damage."""

from __future__ import annotations

from contextlib import suppress

import pytest

from nodes.paxos import messages as paxos
from nodes.raft import messages as raft
from tests.launchers import shardkeepers
from tests.launchers.shardkeepers import Add
from tests.replication.groups import group
from tests.storage.test_length import end_of, files_of, newest
from zactor import Failure
from zactor.sim.disk import Files

pytestmark = pytest.mark.costly

OF_A_PEER = ["journal.", "snapshot.", "length", "identity"]
FILES = {
    "shard": ["journal.", "snapshot.", "length", "copy", "placement"],
    "raft": OF_A_PEER,
    "paxos": OF_A_PEER,
    "metadata": OF_A_PEER,
    "durable": ["journal.", "length", "nodes"],
}
WAYS = ["cut", "flipped early", "flipped", "flipped late", "emptied", "older", "removed"]
CASES = [(kind, file, how) for kind, files in FILES.items() for file in files for how in WAYS]


def marked(cases):
    """The cases, with the mark `platform` at those of shards and durable actors."""
    return [
        pytest.param(*case, marks=pytest.mark.platform) if case[0] in ("shard", "durable") else case for case in cases
    ]


def damaged(files: Files, earlier: Files, prefix: str, how: str) -> Files:
    key = newest(files, prefix)
    content = bytearray(files.pop(key))
    end = end_of(bytes(content)) or len(content)
    if how.startswith("flipped"):
        content[{"flipped early": min(45, end // 4), "flipped": end // 2, "flipped late": end - 1}[how]] ^= 1
    changed = {"cut": content[: end * 2 // 3], "emptied": b"", "older": earlier[newest(earlier, prefix)]}
    if how != "removed":
        files[key] = bytes(changed.get(how, content))
    return files


def write(stage, kind: str, address: str, victim: str) -> int:
    """Count before and after a snapshot of the victim. Return the last answer."""
    stage.ask(address, Add(), 30.0)
    stage.run(0.3)
    if kind != "durable":
        peer = f"{victim}/shards/0" if kind == "shard" else victim
        stage.ask(peer, (paxos if kind == "paxos" else raft).TakeSnapshotNow(), 30.0)
    return max(stage.ask(address, Add(), 30.0) for _ in range(3))


@pytest.mark.extra(but_every=17)
@pytest.mark.parametrize(("kind", "file", "how"), marked(case for case in CASES if case[0] != "durable"))
def test_three_copies_lose_nothing_while_another_copy_lags(simulated, tmp_path, kind, file, how):
    address = group(simulated, kind, tmp_path)
    write(simulated, kind, address, "box/1")
    earlier = files_of(simulated, "box/1")
    simulated.kill("box/2", stay=True)
    answered = write(simulated, kind, address, "box/1")
    simulated.kill("box/0", stay=True)
    simulated.kill("box/1", stay=True)
    simulated.sim.machines["box/1"].put_back(damaged(files_of(simulated, "box/1"), earlier, file, how))
    simulated.allow_failures("has not become ready", "box/1")  # it may refuse its files

    simulated.start("box/2")
    simulated.start("box/1")
    with suppress(Failure):
        assert simulated.ask(address, Add(count=0), 7.0) == answered
    simulated.start("box/0")

    assert simulated.ask(address, Add(), 60.0) == answered + 1


@pytest.mark.extra(but_every=7)
@pytest.mark.parametrize(("kind", "file", "how"), marked(CASES))
def test_one_copy_is_whole_or_names_the_file_and_a_way_back(simulated, tmp_path, kind, file, how):
    if kind == "durable":
        simulated.add("box", shardkeepers.Ledger)
    address = "box" if kind == "durable" else group(simulated, kind, tmp_path, copies=1)
    victim = "box" if kind == "durable" else "box/0"
    write(simulated, kind, address, victim)
    earlier = files_of(simulated, victim)
    answered = write(simulated, kind, address, victim)
    simulated.kill(victim, stay=True)
    machine = simulated.sim.machines[victim]
    whole = machine.copy()
    machine.put_back(damaged(machine.copy(), earlier, file, how))

    simulated.start(victim)
    try:
        assert simulated.ask(address, Add(count=0), 3.0) == answered
    except Failure as error:
        ends = simulated.logged("process_ends") or simulated.logged("handler_failed")
        said = str(ends[0].get("because") or ends[0]["error"]) if ends else str(error)
    else:
        return

    assert file in said
    assert "restore" in said or "cannot be read" in said  # for one key, the choices are in the node's warning
    assert "remove this folder" not in said, "nobody else has the data"
    launcher = simulated.launcher
    launcher.stop(victim)  # it may be between two restarts
    simulated.run(0.1)
    key = newest(whole, file)
    machine.put_back(whole if kind == "shard" else machine.copy() | {key: whole[key]})  # only a shard goes on writing
    launcher.let(victim)
    assert simulated.ask(address, Add(count=0), 60.0) == answered
