"""`zactor raft` with real processes: who leads and who takes part, whatever is killed, paused, lost or damaged."""

from __future__ import annotations

import json
import os
import shutil
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.live.running import Launched, eventually, private_runtime, tried, zactor

pytestmark = pytest.mark.live

TOPOLOGY = """\
name: group
nodes:
  kv:
    kind: raft.peer
    replicas: 3
    links: {peers: kv}
    settings: {machine: kv.store}
    record: full
"""
NAMES = ["kv/0", "kv/1", "kv/2"]


@pytest.fixture(scope="module", autouse=True)
def runtime() -> Iterator[Path]:
    with private_runtime() as folder:
        yield folder


@pytest.fixture
def group(tmp_path: Path) -> Iterator[Launched]:
    with Launched(tmp_path, TOPOLOGY) as launched:
        yield launched.ready()


def run(launched: Launched, *arguments: str, code: int = 0) -> str:
    """The command's output, or its one line of error when it has to fail."""
    done = zactor(*arguments, folder=launched.folder, code=code)
    assert "Traceback" not in done.stderr
    return done.stderr if code else done.stdout


def status(launched: Launched) -> dict[str, dict[str, Any]]:
    """The status of each peer, by its own word."""
    done = tried("raft", "status", "--json", folder=launched.folder)
    return {each["node"]: each for each in map(json.loads, done.stdout.splitlines())}


def leader(launched: Launched, other_than: str = "") -> str:
    """The leader's name, as soon as there is one."""

    def found() -> str:
        leading = [name for name, each in status(launched).items() if each.get("role") == "leader"]
        return next((name for name in leading if name != other_than), "")

    return eventually(found)


def voters(launched: Launched) -> list[str]:
    """The nodes that vote, as the leader knows."""
    members = status(launched)[leader(launched)]["members"]
    return sorted(name.partition("~")[0] for name in members["voters"])


def put(launched: Launched, key: str) -> None:
    run(launched, "kv", "put", key, key.upper())


def all_have(launched: Launched, *keys: str) -> bool:
    """Whether every peer has these, and nothing else."""
    found = status(launched)
    if any("error" in each for each in found.values()):
        return False
    same = len({(each["applied"], each["digest"]) for each in found.values()}) == 1
    return same and [run(launched, "kv", "get", key).strip() for key in keys] == [key.upper() for key in keys]


@pytest.mark.extra
def test_a_put_is_on_all_peers_and_leadership_goes_where_it_is_wanted(group: Launched) -> None:
    put(group, "a")
    old = leader(group)
    to = next(name for name in NAMES if name != old)

    assert run(group, "raft", "transfer", to) == f"{to} is to lead\n"

    assert leader(group, other_than=old) == to
    put(group, "b")
    eventually(lambda: all_have(group, "a", "b"))


def test_leaders_that_are_killed_paused_and_cut_off_are_replaced_and_every_peer_replays(
    group: Launched,
) -> None:
    put(group, "a")
    paused = leader(group)
    os.kill(group.pid(paused), signal.SIGSTOP)
    put(group, "b")
    os.kill(group.pid(paused), signal.SIGCONT)
    killed = leader(group)
    os.kill(group.pid(killed), signal.SIGKILL)
    put(group, "c")
    cut = leader(group)
    run(group, "fault", "cut", cut)
    put(group, "d")
    assert run(group, "fault", "heal") == f"{cut}: no longer cut off from all others\n"
    eventually(lambda: all_have(group, "a", "b", "c", "d"))
    assert leader(group) != cut

    run(group, "down")

    for name in NAMES:
        assert "outputs as recorded" in zactor("replay", name, "-t", str(group.file), folder=group.folder).stdout


@pytest.mark.extra
def test_a_peer_is_left_out_and_taken_in_again(group: Launched) -> None:
    out = next(name for name in NAMES if name != leader(group))

    assert out not in run(group, "raft", "remove", out)
    put(group, "a")
    assert f"learners: {out}" in run(group, "raft", "add", out)

    eventually(lambda: voters(group) == NAMES)
    eventually(lambda: all_have(group, "a"))


@pytest.mark.extra
def test_a_lost_disk_comes_back_under_another_name_and_a_damaged_one_is_mended(group: Launched) -> None:
    for number in range(5):
        put(group, f"k{number}")
    lost, damaged = (name for name in NAMES if name != leader(group))
    state = group.home.state
    run(group, "stop", lost)
    for path in (state / lost).iterdir():
        if not path.name.startswith("@"):
            path.unlink() if path.is_file() else shutil.rmtree(path)
    run(group, "start", lost)
    eventually(lambda: any("~" in name for name in status(group)[leader(group)]["members"]["voters"]))
    eventually(lambda: voters(group) == NAMES)

    run(group, "stop", damaged)
    journal = state / damaged / "journal.1"
    content = bytearray(journal.read_bytes())
    content[len(content.rstrip(b"\0")) // 2] ^= 1
    journal.write_bytes(content)
    run(group, "start", damaged)

    eventually(lambda: all_have(group, *[f"k{number}" for number in range(5)]))
    assert "journal_damaged" in run(group, "logs", "-n", damaged)


@pytest.mark.extra
def test_a_survivor_goes_on_when_the_disks_of_a_majority_are_gone(group: Launched) -> None:
    for number in range(5):
        put(group, f"k{number}")
    eventually(lambda: all_have(group, *[f"k{number}" for number in range(5)]))
    assert "kv/0 cannot go on alone" in run(group, "raft", "recover", "kv/0", "--yes", code=1)
    survivor, *lost = sorted(NAMES, key=lambda name: name == leader(group))
    for name in lost:
        run(group, "stop", name)
        shutil.rmtree(group.home.state / name)
    for name in lost:
        run(group, "start", name)
    eventually(lambda: not status(group)[survivor].get("leader"))

    said = run(group, "raft", "recover", survivor, "--yes")

    assert f"{survivor} goes on; its last command is from 20" in said
    eventually(lambda: voters(group) == NAMES)
    put(group, "after")
    eventually(lambda: all_have(group, *[f"k{number}" for number in range(5)], "after"))


@pytest.mark.extra
@pytest.mark.parametrize("away", ["stop", "fault pause"])
def test_peers_that_a_recovery_has_left_behind_answer_nothing(group: Launched, away: str) -> None:
    put(group, "before")
    eventually(lambda: all_have(group, "before"))
    survivor, *left = sorted(NAMES, key=lambda name: name == leader(group))
    run(group, *away.split(), *left)
    eventually(lambda: not tried("raft", "recover", survivor, "--yes", folder=group.folder).returncode)
    run(group, "stop", survivor)
    tried(*(["start"] if away == "stop" else ["fault", "resume"]), *left, folder=group.folder)

    def is_retired(name: str) -> bool:
        """A killed peer may restart in time to hear the survivor. Then it has given up its log already."""
        has_given_up = any((group.home.state / name).glob("given-up.*"))
        return has_given_up or "its folder is out of date" in status(group)[name].get("trouble", "")

    eventually(lambda: all(map(is_retired, left)))

    run(group, "kv", "put", "lost", "LOST", "--timeout", "2s", code=1)
    run(group, "kv", "get", "before", "--read", "eventual", "--timeout", "1s", code=1)
    run(group, "start", survivor)
    put(group, "after")
    eventually(lambda: all_have(group, "before", "after"))


@pytest.mark.extra
def test_a_snapshot_takes_the_place_of_the_log(group: Launched) -> None:
    for number in range(5):
        put(group, f"k{number}")
    for name in NAMES:
        assert run(group, "raft", "snapshot", name).startswith(f"{name}: a snapshot up to index")
    os.kill(group.pid("kv/0"), signal.SIGKILL)
    eventually(lambda: all_have(group, *[f"k{number}" for number in range(5)]))
    assert (group.home.state / "kv" / "0" / "snapshot.2").exists()


@pytest.mark.extra
def test_without_a_majority_a_put_says_so(group: Launched) -> None:
    put(group, "a")
    for name in [name for name in NAMES if name != leader(group)]:
        run(group, "stop", name)

    said = run(group, "kv", "put", "b", "B", "--timeout", "2s", code=1)

    assert "no replica can answer for the group" in said
    assert run(group, "kv", "get", "a", "--read", "eventual").strip() == "A"
    assert "nobody leads" in zactor("raft", "status", folder=group.folder, code=1).stderr


@pytest.mark.extra
def test_what_is_wrong_is_said_in_one_line(group: Launched) -> None:
    assert "kv/9" in run(group, "raft", "add", "kv/9", code=2)
    assert "kv/9 is no other voter" in run(group, "raft", "transfer", "kv/9", code=1)
    assert "no group is called 'kvv'. Did you mean 'kv'?" in run(group, "raft", "status", "-n", "kvv", code=2)
