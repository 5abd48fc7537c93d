"""The journals of a process: a power failure at any moment loses nothing, and a lost end is never overlooked."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.stateful.durable import harness
from tests.stateful.durable.harness import Doer, Ground, SharedDisk
from zactor.errors import Corrupt
from zactor.stateful.durable import homefiles
from zactor.stateful.durable.entries import NODE, Entries
from zactor.stateful.durable.export import attributes_of
from zactor.stateful.durable.journals import Batch, States, journals_in, parts_of, read_journals, read_parts, whole
from zactor.stateful.durable.store import drop_former_values
from zactor.stateful.durable.stored_states import STATES
from zactor.storage.journal import OURS, LostEnd, origin_of, record
from zactor.storage.length import LENGTH, JournalLength, length_in
from zactor.world import Sync, Truncate, Write

FOLDER = "@durable/p"

COUNT = "self.total = getattr(self, 'total', 0) + 1; self.table[self.total % 3] = str(self.total) * 200; self.total"

Remains = tuple[tuple[str, bytes], ...]


class WatchedDisk(SharedDisk):
    """Notes before each operation all files that a power failure could leave, with the last answer by then."""

    def __init__(self, *values: Any) -> None:
        super().__init__(*values)
        self.answered = 0
        self.remains: dict[Remains, int] = {}

    def perform(self, operation: Any) -> Any:
        self.remains |= dict.fromkeys(self._possible_remains(), self.answered)
        return super().perform(operation)

    def _possible_remains(self) -> Iterator[Remains]:
        synced_names = self._folder(FOLDER, "").durable
        for names in (self.files, synced_names):
            choices = [
                {(name, content) for content in _possible_contents(name, file)}
                for (folder, name), file in sorted(names.items())
                if folder == FOLDER and name.startswith(("journal", LENGTH))
            ]
            yield from itertools.product(*choices)


def _possible_contents(name: str, file: Any) -> list[bytes]:
    overwritten = [change.content for change in file.changes] if name == LENGTH else []
    return [bytes(file), bytes(file.durable), *overwritten[-3:]]


def states_in(remains: Remains) -> States:
    files = dict(remains)
    states: States = {}
    read_journals({name: files[name] for name in journals_in(files)}, length_in(files.get(LENGTH, b"")), states)
    return states


class Roomy(Doer, snapshot_bytes=4096):
    """Its journal is large enough to have zeros ahead of small records."""


def test_a_snapshot_that_begins_after_small_records_leaves_no_torn_older_journal(monkeypatch) -> None:
    monkeypatch.setattr(harness, "SharedDisk", WatchedDisk)
    ground = Ground(p={"a": Roomy})
    ground.ask("self.table[0] = bytes(3300);")

    for number in range(20):
        ground.ask(f"self.small = {number};")

    assert journals_in(name for _, name in ground.disk.files) == ["journal.2"]
    assert any(map(len, [states_in(each) for each in ground.disk.remains]))


def test_after_kills_a_power_failure_at_any_moment_leaves_each_answered_change_whole(monkeypatch) -> None:
    monkeypatch.setattr(harness, "SharedDisk", WatchedDisk)
    ground = Ground(p={"b": Roomy, "a": Doer})  # the lower `snapshot_bytes` counts

    for count in range(1, 17):
        ground.disk.left = count // 2 if count % 2 else -1
        assert ground.ask(COUNT, "asker") == count
        ground.disk.answered = count

    assert ground.deaths > 4
    assert len({name for remains in ground.disk.remains for name, _ in remains}) > 4  # there were several snapshots
    for remains, answered in ground.disk.remains.items():
        states = states_in(remains)
        if answered:
            found = attributes_of(Entries(states["a"]))
            count = found["total"]
            assert count >= answered
            assert set(found["table"].values()) == {str(each) * 200 for each in range(max(1, count - 2), count + 1)}


@pytest.mark.parametrize("keeps_power", [True, False])
def test_a_state_moves_whole_and_its_older_self_never_returns(keeps_power: bool) -> None:
    ground = Ground(p={"a": Doer}, q={"b": Doer})
    ground.keeps_power = keeps_power

    for count, (old, new) in zip(range(1, 17), itertools.cycle(["pq", "qp"])):
        assert ground.ask(COUNT) == count
        ground.processes[new]["a"] = ground.processes[old].pop("a")
        ground.restart(old)
        ground.disk.left = 2 * count
        ground.restart(new)
        ground.disk.left = -1

    assert ground.deaths > 8
    assert ground.ask("self.total, len(self.table)") == (16, 3)


def test_a_process_drops_a_state_only_when_the_claim_of_the_next_owner_is_on_the_disk() -> None:
    ground = Ground(p={"a": Doer, "b": Doer}, q={})
    ground.ask(COUNT)
    ground.kill("p")
    ground.processes["q"]["a"] = ground.processes["p"].pop("a")
    ground.restart("q")
    ground.kill("q")
    claims = ground.disk.files["@durable/q", "nodes"]
    unsynced = Write("@durable/q", "nodes", 0, bytes(claims))  # as if the kill had come before the sync
    for operation in (Truncate("@durable/q", "nodes", 0), Sync("@durable/q", ("nodes",)), unsynced):
        ground.disk.do(operation)

    ground.restart("p")

    assert claims.durable == claims


@pytest.mark.parametrize("size", [1, 300], ids=["small", "in parts"])
def test_a_journal_that_has_lost_its_last_answered_record_ends_the_process(size: int) -> None:
    ground = Ground()
    ground.ask("self.x = 0;")
    before = ground.disk.copy()[FOLDER, "journal.1"]
    ground.ask(f"self.x = bytes({size});")
    ground.kill("p")
    ground.disk.files[FOLDER, "journal.1"][:] = before

    ground.restart()

    assert "has lost its end" in ground.cell("a").kernel.fatal


def test_a_torn_end_is_logged_and_a_failing_disk_ends_the_process_with_its_own_error(monkeypatch) -> None:
    ground = Ground(p={"a": Roomy})
    ground.ask(COUNT)
    ground.disk.do(Write(FOLDER, "journal.1", ground.cell(FOLDER).actor.journals._journal.size, b"torn"))
    ground.restart()
    assert (ground.ask(COUNT), len(ground.logged("journal_cut"))) == (2, 1)
    monkeypatch.setattr("zactor.storage.length.LengthFile.read", lambda _file: harness.throw(OSError("broken")))
    ground.restart()
    assert ground.cell("a").kernel.fatal.endswith("OSError: broken")


def test_a_state_that_its_former_process_has_lost_is_not_begun_anew() -> None:
    ground = Ground(q={})
    ground.ask(COUNT)
    ground.kill("p")
    ground.disk.put_back({(FOLDER, "nodes"): ground.disk.copy()[FOLDER, "nodes"]}, FOLDER)

    ground.processes["q"]["a"] = ground.processes["p"].pop("a")
    ground.restart("q")

    assert "a is missing in the journals of p" in ground.virtual.processes["q"].kernel.fatal


def journal(name: str, *batches: Batch) -> bytes:
    content = b""
    for batch in batches:
        content += record((b"" if content else OURS) + whole(batch), origin_of(name) + len(content))
    return content


FIRST: Batch = [("a", {"x": 1, "y": 1})]
SECOND: Batch = [("a", {"x": 2})]
OLDER = journal("journal.9", FIRST, SECOND)
NEWER = journal("journal.10", SECOND)
IN_A_SNAPSHOT = JournalLength(10, len(NEWER), (9, len(OLDER), 0, 0))


@pytest.mark.parametrize(
    ("files", "known"),
    [
        ({"journal.9": journal("journal.9", FIRST)}, JournalLength(9, len(OLDER))),
        ({"journal.9": journal("journal.9", FIRST), "journal.10": NEWER}, IN_A_SNAPSHOT),
        ({"journal.9": OLDER, "journal.10": b""}, IN_A_SNAPSHOT),
        ({"journal.9": OLDER}, IN_A_SNAPSHOT),
        ({"journal.10": NEWER}, IN_A_SNAPSHOT),
        ({}, JournalLength(1, 1)),
    ],
    ids=["last record", "last record of the older", "content of the newer", "the newer", "the older", "all"],
)
def test_a_lost_record_or_journal_is_noticed(files: dict[str, bytes], known: JournalLength) -> None:
    with pytest.raises(LostEnd):
        read_journals(files, known, {})


def test_only_the_last_journal_may_have_a_torn_end() -> None:
    states: States = {}
    read_journals({"journal.9": OLDER, "journal.10": NEWER[:-1]}, JournalLength(), states)

    assert states == {"a": {"x": 2, "y": 1}}
    with pytest.raises(Corrupt):
        read_journals({"journal.9": OLDER[:-1], "journal.10": NEWER}, JournalLength(), {})


def test_a_length_file_that_lags_or_names_an_empty_journal_is_no_loss() -> None:
    states: States = {}

    read_journals({"journal.9": OLDER}, JournalLength(10, 0, (9, len(OLDER), 0, 0)), states)
    read_journals({"journal.10": journal("journal.10", SECOND, [("b", {"z": 1})])}, IN_A_SNAPSHOT, states)

    assert states == {"a": {"x": 2, "y": 1}, "b": {"z": 1}}
    assert journals_in(["journal.10", "journal.x", "length", "journal.9"]) == ["journal.9", "journal.10"]


def test_a_batch_counts_only_with_its_last_part_at_any_size_of_parts() -> None:
    last: Batch = [("a", {"y": None, "z": 3}), ("b", None)]
    for size in range(1, len(whole(last)) + 1):
        *begun, _ = parts_of([("a", {"x": "half"})], size)
        states: States = {"b": {"x": 1}}

        read_parts(states, [*parts_of(FIRST, size), *begun, *parts_of(last, size), *begun], "journal.1")

        assert states == {"a": {"x": 1, "z": 3}}


@pytest.mark.parametrize("part", [b"\4" + whole(FIRST)[1:], whole(FIRST)[:-1], b""], ids=["newer", "cut", "empty"])
def test_a_part_that_cannot_be_read_is_not_skipped(part: bytes) -> None:
    with pytest.raises(Corrupt, match="a record cannot be read"):
        read_parts({}, [part], "journal.1")


def test_a_new_home_outranks_all_others_whatever_the_clock_says(tmp_path: Path) -> None:
    future = 1 << 62
    homefiles.write_home(tmp_path, {name: {NODE: True, "x": 1} for name in "abc"}, generation=future)

    homefiles.write_home(tmp_path, {"a": {NODE: True, "x": 2}}, ("b",))
    homefiles.write_home(tmp_path, {"d": {NODE: True}}, above=future + 7)
    (tmp_path / homefiles.write_home(tmp_path, {"half": {}})).rename(tmp_path / "@durable/@moved.part")

    homes = homefiles.listed(tmp_path)
    found = {name: state.get("x") for name, state in homefiles.read_states(tmp_path, homes).items()}
    assert found == {"a": 2, "b": None, "c": 1, "d": None}
    assert [name for name, home in homes.items() if home.has_left] == ["b"]
    assert (homes["c"].generation, homes["d"].generation) == (future, future + 8)

    damaged = tmp_path / homes["d"].folder / "nodes"
    damaged.write_bytes(journal("nodes", FIRST))
    STATES.remove(tmp_path, ("c",))
    assert [(tmp_path / homes[name].folder).exists() for name in "acd"] == [True, False, True]
    assert STATES.is_listed(tmp_path, homes["d"].folder, "anybody")
    with pytest.raises(Corrupt, match="c is missing"):
        homefiles.read_states(tmp_path, {"c": homes["a"]})


def test_a_rename_reaches_each_message_of_the_peers_and_puts_a_replaced_state_aside(tmp_path: Path) -> None:
    def of_peer(name: str) -> dict[str, Any]:
        waiting = {f"o1 {name}": ["Do", b""], f"o2 {name}": ["Do", b"", name, b"trace"], "o1 c#3": ["Do", b"", "c:k"]}
        return waiting | {f"h{name}": ["$1", 4], f"no{name}": 2, "x1": [["Do", b""], 0, name, name, "why"], "a": b""}

    homefiles.write_home(tmp_path, {"a": {"e": "own"}, "b": {"e": "replaced"}, "peer": of_peer("a")})
    STATES.rename(tmp_path, {"a": "b"}, ["a", "peer"], lambda name: tmp_path / name)

    after, aside = (homefiles.read_states(each, homefiles.listed(each)) for each in (tmp_path, tmp_path / "b"))
    assert (after, aside) == ({"a": {NODE: True}, "b": {"e": "own"}, "peer": of_peer("b")}, {"b": {"e": "replaced"}})
    assert [STATES.is_listed(tmp_path, FOLDER, name) for name in "bc"] == [True, False]
    STATES.rename(tmp_path, {"a": "c"}, ["a", "peer"], lambda name: tmp_path / name)  # it has left
    assert set(STATES.homes(tmp_path)) == {"b", "peer"}


def test_the_latest_of_several_former_processes_gives_the_state_and_a_restart_keeps_that_claim() -> None:
    ground = Ground(p={}, q={}, r={})
    for count, process in enumerate("rqqp", 1):
        ground.processes[process]["a"] = Doer
        ground.restart(process)
        assert ground.ask(COUNT) == count
        del ground.processes[process]["a"]
        ground.restart(process)


def test_an_idle_store_takes_a_planned_snapshot_and_keeps_changes_for_which_nobody_waits() -> None:
    ground = Ground(p={"a": Roomy, "b": Roomy})
    for value in ("private", ""):
        ground.ask(f"self.x = {value!r};")
    ground.call(lambda actor: drop_former_values(actor, 10**9))
    store = ground.cell(FOLDER).actor
    ground.call(lambda _actor: [ground.context(key[0]).entries.put(f"n{key}", 1) for key in ("a1", "a2", "b1")])
    ground.call(lambda _actor: [store.note(ground.cell(key[0]), {f"n{key}": 1}) for key in ("a1", "a2", "b1")])
    ground.run()
    assert not any(b"private" in file for file in ground.disk.files.values())
    ground.restart()
    assert [sorted(dict(ground.context(name).entries.of("n"))) for name in "ab"] == [["a1", "a2"], ["b1"]]
