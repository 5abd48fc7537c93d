"""Durable actors whose process ends: before each single operation of the disk, in a handler, or for new code."""

from __future__ import annotations

import itertools

import pytest

from tests.stateful.durable.harness import Do, Doer, Ground, Plain, crash_points, see
from tests.stateful.durable.shapes import JOURNAL, KEYED, THREE_COPIES, Shape, only_in, slow_in_shards
from zactor import Refused
from zactor.stateful.durable.messages import ListAside

pytestmark = [pytest.mark.usefixtures("shape"), pytest.mark.costly]


@pytest.mark.extra
@pytest.mark.parametrize("keeps_power", [True, False])
@slow_in_shards
def test_a_crash_before_any_operation_loses_nothing_and_repeats_nothing(keeps_power: bool, shape: Shape) -> None:
    for left in crash_points():
        ground = Ground(left, p={"a": Doer, "b": Doer}, q={"plain": Plain})
        ground.disk.left, ground.keeps_power = left, keeps_power
        drawn = [
            ground.ask(
                f"x = self.rng.random(); self.table[x] = bytes(100); self.after(0.01, see({number})); "
                "self.tell(Ref('b'), see(x)); self.tell(Ref('plain'), see(x)); x",
                "asker",
            )
            for number in range(4)
        ]
        ground.run()
        ground.disk.left = -1
        ground.restart()

        assert ground.ask("list(self.table), self.seen") == (drawn, [0, 1, 2, 3])
        assert ground.ask("self.seen", "b") == drawn
        seen = ground.cell("plain").actor.seen
        assert seen == [see(x) for x in drawn if see(x) in seen or not ground.deaths]
        if not ground.deaths:
            break
    if shape == JOURNAL:  # it has taken a snapshot
        assert [file for _, file in ground.disk.files if file.startswith("journal")] not in ([], ["journal.1"])
    assert left > 50


@pytest.mark.extra
@only_in(JOURNAL)  # a shard has a folder of its own, which the launcher moves
def test_a_state_follows_its_actor_whenever_the_power_fails() -> None:
    for left in itertools.count():
        ground = Ground(left, p={"b": Doer}, q={"a": Doer})
        ground.keeps_power = False
        for number, (old, new) in enumerate([("q", "p"), ("p", "q"), ("q", "p")]):
            ground.ask(f"self.table[{number}] = bytes(300); self.table.pop({number - 2}, 0)")
            ground.processes[new]["a"] = ground.processes[old].pop("a")
            ground.restart(old)
            ground.disk.left = left if new == "p" else -1
            ground.restart(new)
            ground.disk.left = -1
        assert ground.ask("list(self.table)") == [1, 2]
        if not ground.deaths:
            break
    assert left > 10


def test_all_sorts_of_attributes_are_kept_and_settings_follow_the_topology_until_they_change(ground) -> None:
    ground.ask("self.marks.append(1); self.names.append('x'); self.table[1] = []; self.more = {1: Table({2: 3})};")
    ground.ask("self.table[1].append(2); self.more[1] = Table({4: 5}); self.same = self.table;")
    ground.given = {"limit": 7, "names": ["y"]}

    ground.restart()

    assert ground.ask("self.marks, self.names, self.limit") == ([0, 1], ["x"], 7)
    assert ground.ask("self.same is self.table, dict(self.table), dict(self.more[1])") == (True, {1: [2]}, {4: 5})
    assert (Doer.marks, len(list(ground.context().entries.of("r")))) == ([0], 2)


POISON = "self.seen.append(0); self.limit == 5 and throw(Death())"


@pytest.mark.extra(but_every=2)
@pytest.mark.parametrize("way", ["ask", "tell", "timer", "plain"])
def test_a_message_that_kills_its_process_twice_is_set_aside(pair, way: str, shape: Shape) -> None:
    three = f"(see(1), Do(code={POISON!r}), see(2))"
    if way == "ask":
        pair.ask(see(1))
        pair.fails(POISON, r"parked as a(:1|#..):", "asker")
        pair.ask(see(2))
    elif way == "plain":
        for message in (see(1), *[Do(code=POISON)] * 3, see(2)):
            pair.say("a", message)
            pair.run()
    elif way == "tell":
        pair.ask(f"[self.tell(Ref('a'), each) for each in {three}];", "b")
    else:
        pair.ask(f"[self.after(1, each) for each in {three}];")
    pair.run()
    pair.restart()

    # A router repeats the tell of a plain actor, so none of the three is lost, and each is parked. Else two are lost.
    parked = 3 if way == "plain" and shape != JOURNAL else 1
    assert (pair.deaths, pair.ask("self.limit = 0; self.seen")) == (2 * parked, [1, 2])
    because = "it killed or blocked its process twice" if shape == THREE_COPIES else "it killed its process twice"
    assert [each.because for each in pair.ask(ListAside())] == [because] * parked
    pair.give_back()
    pair.restart()
    assert (pair.ask("self.seen"), len(pair.ask(ListAside()))) == ([1, 2, 0], parked - 1)


def test_turns_after_ctrl_c_keep_nothing_of_its_handler(ground, shape: Shape) -> None:
    ground.say("a", Do(code="self.limit == 5 and (self.seen.append(0), throw(KeyboardInterrupt()))"))
    ground.say("a", see(1))
    with pytest.raises(KeyboardInterrupt):
        ground.run()
    ground.run(0.1)

    ground.given = {"limit": 0}  # a router brings both messages again
    ground.restart()

    assert ground.ask("self.seen") == ([] if shape == JOURNAL else [1])


@only_in(JOURNAL)  # a router numbers each message, so none is taken for another
def test_two_deaths_do_not_count_against_messages_that_are_only_alike() -> None:
    ground = Ground(p={"a": Doer, "b": Doer})
    for limit in (5, 0, 5, 0):
        ground.ask(f"self.limit = {limit};")
        ground.say("a", Do(code=POISON))
        ground.run()

    assert (ground.deaths, ground.ask("self.seen")) == (2, [0, 0])
    assert [(each["actor"], each["times"]) for each in ground.logged("died_in_handler")] == [("a", 1)] * 2


class Second(Doer, version=2):
    def on_start(self) -> None:
        super().on_start()
        self.new = "default"
        self.tell(self.ref, see("a first start"))

    def upgrade(self, version: int) -> None:
        self.table["ratio"] = version / self.limit
        self.seen.append("upgraded")
        self.after(0.5, see("its timer"))


def test_an_upgrade_is_made_once_and_one_that_fails_changes_nothing(ground, shape: Shape) -> None:
    ground.ask(see(1))
    ground.processes["p"]["a"], ground.given = Second, {"limit": 0}
    ground.restart()
    if shape == KEYED:  # an entity starts with its next message, and its shard never goes back to older code
        ground.fails("1", "ZeroDivisionError")
    else:
        assert "ZeroDivisionError" in ground.cell("a").last_error
        assert shape == JOURNAL or "ZeroDivisionError" in ground.cell("a").durable.warnings()["cannot_start"]
        ground.deploy(Doer)
        assert ground.ask("self.seen") == [1]

    ground.processes["p"]["a"], ground.given = Second, {}
    ground.restart()
    ground.ask("1")
    ground.restart()
    ground.run()

    state = ground.ask("self.seen, self.new, dict(self.table)")
    assert state == ([1, "upgraded", "its timer"], "default", {"ratio": 0.2})
    ground.deploy(Doer)
    assert "run the newer code" in str([fields for _, _, _, fields in ground.virtual.logs[-50:]])


def test_a_copy_brings_attributes_and_timers_to_newer_code_or_changes_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zactor.stateful.durable.export.PIECE_SIZE", 50)
    old, new = Ground(), Ground(p={"a": Second})
    old.ask("self.table[1] = 1; self.after(1, see('old timer'))")
    new.ask("self.table[2] = self.table[3] = self.extra = 2; self.after(1, see('replaced'))")
    new.run(0.1)

    new.restore(old.export())
    with pytest.raises(Refused, match="version 2"):
        old.restore(new.export())
    new.restart()
    new.run()

    assert new.ask("list(self.table), hasattr(self, 'extra')") == ([1, "ratio"], False)
    assert new.ask("self.seen") == ["upgraded", "its timer", "old timer"]
    assert old.ask("dict(self.table)") == {1: 1}


@only_in(JOURNAL)  # `tests/nodes/entities` damages the files of shards
@pytest.mark.parametrize("damage", ["flip", "remove"])
def test_a_damaged_journal_ends_the_process_and_is_never_taken_for_an_empty_one(ground, damage: str) -> None:
    ground.ask(see(1))
    file = ground.disk.files["@durable/p", "journal.1"]
    file[:] = b"" if damage == "remove" else file[:20] + b"?" + file[21:]

    ground.restart()

    assert "Corrupt" in ground.cell("a").kernel.fatal
    assert ("if this persists" in ground.cell("a").kernel.fatal) == (damage == "flip")


def test_on_a_full_disk_nothing_is_answered_and_mail_waits(ground, shape: Shape) -> None:
    ground.run()
    ground.disk.limit(0)
    ground.fails("self.big = bytes(900);", "OutcomeUnknown", "asker")
    for number in range(100):
        ground.say("a", see(number))
        ground.run(0.001)
    if shape != THREE_COPIES:  # those hand the shard on, and each reports its own disk
        assert "full" in ground.about()["durable"]["troubles"][0]
    if shape == JOURNAL:  # else the mail waits in its shard
        assert ground.about()["mailbox"]

    ground.disk.limit(None)

    assert ground.ask("self.seen") == list(range(100))
    if shape == JOURNAL:
        assert (len(ground.logged("journal_writable")), ground.about()["durable"]["troubles"]) == (1, [])


@only_in(JOURNAL)  # it needs free space for the receiver, which only a journal has reserved
def test_a_message_whose_record_waits_does_not_leave_with_earlier_ones(pair) -> None:
    pair.run()
    pair.pause("q")
    pair.ask("self.tell(Ref('b'), see(1))")
    pair.disk.limit(0)
    pair.say("a", Do(code="self.big = bytes(900); self.tell(Ref('b'), see(2))"))
    pair.run()

    pair.resume("q")
    pair.run()

    assert pair.cell("b").actor.seen == [1]


def test_a_stop_keeps_what_was_handled(ground) -> None:
    ground.ask("self.x = 1;")
    cell, actor = ground.cell("a"), ground.context()._actor
    for number in range(100):
        ground.say("a", see(number % 2))
    ground.run(until=lambda: len(actor.seen) == 100)

    for name in list(cell.kernel.cells):
        cell.kernel.life.stop(name)
    ground.run()
    ground.restart()

    assert ground.ask("len(self.seen)") == 100


@only_in(JOURNAL)  # all shapes share the refusal
def test_an_export_whose_upgrade_fails_is_refused_with_that_line(ground) -> None:
    ground.ask("self.limit = 0;")
    with pytest.raises(Refused, match=r"^test_crashes.py:\d+: ZeroDivisionError"):
        Ground(p={"a": Second}).restore(ground.export())
