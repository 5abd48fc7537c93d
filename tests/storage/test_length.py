"""A journal knows how long it was: one damaged file loses no answered write, in any kind that keeps a journal."""

from __future__ import annotations

from random import Random

import pytest

from tests.launchers import shardkeepers
from tests.launchers.shardkeepers import Add
from tests.replication.groups import KINDS, NAMES, group
from zactor import Failure
from zactor.replication.members.doubts import TORN_PATIENCE_NS
from zactor.sim.disk import Files
from zactor.storage.journal import HEADER, scan
from zactor.storage.length import parse_length

pytestmark = pytest.mark.costly


def files_of(stage, process: str) -> Files:
    return stage.sim.machines[process].copy()


def newest(files: Files, prefix: str) -> tuple[str, str]:
    return max(
        (key for key in files if key[1].startswith(prefix) and key[1][-1] != "p"), key=lambda key: (len(key[1]), key[1])
    )


def end_of(journal: bytes) -> int:
    return sum(HEADER.size + len(payload) for payload in scan(journal).records)


def damaged(files: Files, earlier: Files, how: str, prefix: str = "journal.") -> Files:
    """Return the files, with one of them damaged."""
    key = newest(files, prefix)
    content = files[key]
    end = end_of(content) or len(content)
    last = end - HEADER.size - len((scan(content).records or [b""])[-1])
    changed = {
        "cut": content[: end - 300] if end > 600 else content[: end // 2],
        "last record": content[:last],
        "flipped": content[: end - 1] + bytes([content[end - 1] ^ 1]) + content[end:],
        "emptied": b"",
        "older": earlier.get(key, b""),
    }
    return {each: data for each, data in files.items() if each != key} | ({key: changed[how]} if how in changed else {})


WAYS = ["cut", "last record", "flipped", "emptied", "older", "removed"]


@pytest.mark.extra(but_every=2)
@pytest.mark.parametrize("how", WAYS)
@pytest.mark.parametrize("kind", KINDS)
def test_a_damaged_journal_loses_no_answered_write_while_another_copy_lags(simulated, tmp_path, kind, how):
    address = group(simulated, kind, tmp_path)
    earlier = files_of(simulated, "box/1")
    simulated.kill("box/2", stay=True)
    for _ in range(3):
        answered = simulated.ask(address, Add(), 30.0)
    simulated.kill("box/0", stay=True)
    simulated.kill("box/1", stay=True)
    simulated.sim.machines["box/1"].put_back(damaged(files_of(simulated, "box/1"), earlier, how))
    simulated.allow_failures("has not become ready", "box/1")  # it may refuse its files

    simulated.start("box/2")
    simulated.start("box/1")
    with pytest.raises(Failure):
        simulated.ask(address, Add(count=0), 3.0)
    simulated.start("box/0")
    assert simulated.ask(address, Add(count=0), 60.0) == answered


@pytest.mark.parametrize("kind", KINDS)
def test_a_copy_that_has_started_on_a_full_disk_still_knows_its_length(simulated, tmp_path, kind):
    address = group(simulated, kind, tmp_path)
    simulated.kill("box/1", stay=True)
    without_length = {key: data for key, data in files_of(simulated, "box/1").items() if key[1] != "length"}
    machine = simulated.sim.machines["box/1"]
    machine.put_back(without_length)  # as after a power failure that has torn the file
    machine.capacity_bytes = 0  # also after the start has freed the reserved room of its journal
    simulated.start("box/1")
    simulated.run(3)
    machine.limit(None)
    simulated.run(10)
    simulated.kill("box/2", stay=True)

    simulated.ask(address, Add(), 30.0)

    files = files_of(simulated, "box/1")
    length, _doubt = parse_length(files[newest(files, "journal.")[0], "length"])
    assert length.size == end_of(files[newest(files, "journal.")])


def tear(stage, process: str) -> None:
    """Leave the beginning of a record behind the last one, as a power failure does."""
    files = files_of(stage, process)
    key = newest(files, "journal.")
    files[key] = files[key][: end_of(files[key])] + b"\x40\0\0\0torn"
    stage.sim.machines[process].put_back(files)


@pytest.mark.parametrize("kind", KINDS)
def test_copies_that_all_have_a_torn_end_settle_it_among_themselves(simulated, tmp_path, kind):
    address = group(simulated, kind, tmp_path)
    assert simulated.ask(address, Add(), 30.0) == 1
    for name in NAMES:
        simulated.kill(name, stay=True)
        tear(simulated, name)
    for name in NAMES:
        simulated.start(name)

    assert simulated.ask(address, Add(), 10.0) == 2
    assert len(simulated.logged("journal_cut")) == 3
    assert not simulated.logged("journal_damaged")


@pytest.mark.parametrize("kind", KINDS)
def test_a_copy_with_a_torn_end_waits_a_while_for_one_that_is_away(simulated, tmp_path, kind):
    address = group(simulated, kind, tmp_path)
    for name in NAMES:
        simulated.kill(name, stay=True)
    tear(simulated, "box/1")
    simulated.start("box/1")
    simulated.start("box/2")

    with pytest.raises(Failure):
        simulated.ask(address, Add(count=0), 5.0)
    simulated.until(lambda: bool(simulated.logged("torn_end_given_up")), 2 * TORN_PATIENCE_NS / 1e9)
    assert simulated.ask(address, Add(), 30.0) == 1


@pytest.mark.platform
def test_a_shard_without_a_majority_of_whole_copies_names_the_file_and_the_choices(simulated, tmp_path):
    address = group(simulated, "shard", tmp_path, copies=1)
    simulated.ask(address, Add(), 30.0)
    simulated.kill("box/0", stay=True)
    simulated.sim.machines["box/0"].put_back(damaged(files_of(simulated, "box/0"), {}, "last record"))

    for _ in range(2):
        simulated.start("box/0")
        with pytest.raises(Failure, match=r"journal\.\d+ has lost .*restore a backup.*zactor state recover box"):
            simulated.ask(address, Add(), 3.0)
        simulated.kill("box/0", stay=True)


@pytest.mark.parametrize("how", WAYS)
@pytest.mark.platform
def test_a_durable_actor_whose_journal_is_damaged_stops_and_names_the_choices(simulated, how):
    simulated.add("box", shardkeepers.Ledger)
    simulated.ask("box", Add(), 30.0)
    earlier = files_of(simulated, "box")
    for _ in range(3):
        simulated.ask("box", Add(), 30.0)
    simulated.kill("box", stay=True)
    files = damaged(files_of(simulated, "box"), earlier, how)
    simulated.sim.machines["box"].put_back(files)

    simulated.start("box")
    simulated.until(lambda: bool(simulated.logged("process_ends")), 5.0)
    because = simulated.logged("process_ends")[0]["because"]
    assert "journal.1" in because
    assert "zactor restore" in because
    assert "removing the file `length`" in because
    assert files_of(simulated, "box") == files


def test_any_bytes_are_no_length_and_raise_nothing():
    chance = Random(1)
    assert [parse_length(chance.randbytes(size)) for size in range(120)] == [None] * 120
