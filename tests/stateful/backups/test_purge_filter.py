"""The lists of purges, and what a repeated purge does to the rows of a save."""

from __future__ import annotations

import itertools
from types import SimpleNamespace

import pytest

from tests.launchers.virtual_runs import built, node
from tests.stateful.entities.memory import memory_placement
from zactor import GetResult, Keyed, Message, Workflow
from zactor.cli.common import say
from zactor.errors import UserError
from zactor.kernel.addresses import Sharding, slot_of
from zactor.launchers.backup import purges
from zactor.launchers.state.files import FoundState, StateSurvey
from zactor.message import encode
from zactor.stateful.entities import rows, runtime
from zactor.stateful.entities.messages import CountShard, NoSuchEntity
from zactor.stateful.erasing.purge_list import PurgedKeys, listed_purge
from zactor.stateful.erasing.purged_runs import entry_of_purged_run
from zactor.stateful.erasing.repeating import RepeatedPurges
from zactor.stateful.erasing.saved_purges import notes_on_purges
from zactor.values.wire.codec import decode_any

SLOT = slot_of("adalbert")
NEIGHBOUR, *OTHERS = itertools.islice((key for key in map(str, itertools.count()) if slot_of(key) == SLOT), 3)
KEPT = ("Note", b"")


def purge(key, seed=1, stamp=1 << 20, *, is_erased=True):
    return listed_purge(key, seed, stamp, is_erased=is_erased)


def filtered(saved, *listed, has_runs=False):
    found = sorted(saved.items())
    repeated = RepeatedPurges("patients", (row for row in found if row[0][:1] == rows.OWN), listed, has_runs=has_runs)
    left = list(repeated.filtered(found))
    assert [row for row, _ in left] == sorted(dict(left))
    return dict(left), repeated


def own(entries):
    return {rows.OWN + name.encode(): encode(value) for name, value in entries.items()}


def patient(key, number):
    """All sorts of rows that an entity leaves in its shard, except kept answers and messages that it has told."""
    return {
        rows.head_of(key): encode((b"", b"\x80", {})),
        rows.head_of(key) + b"r1.1": encode((b"key", b"value")),
        rows.due_row(number, key, 1): encode(0),
    } | own(
        {
            f"{rows.ERASED_STEP}{SLOT:02}step{number}": (key, KEPT),
            f"x{number}": (KEPT, "failed", "desk", f"patients:{key}", 0),
        }
    )


def test_a_list_names_its_keys_under_each_seed_and_shows_none():
    listed = [purge("adalbert"), purge(NEIGHBOUR, seed=2), purge(OTHERS[0])]
    keys = PurgedKeys(listed)

    assert [key in keys for key in ("adalbert", NEIGHBOUR, *OTHERS, "")] == [True, True, True, False, False]
    assert b"adalbert" not in b"".join(listed[0])
    assert purge("adalbert", seed=2).row != listed[0].row != purge("adalbert", stamp=2 << 20).row
    assert purge("adalbert", stamp=(1 << 20) + 5).wall_ns == 1 << 20
    assert rows.deal(*listed[0]) == SLOT


def test_all_rows_of_a_purged_entity_go_and_no_row_of_its_neighbour():
    stays = patient(NEIGHBOUR, 2) | own({"x3": (KEPT, "failed", "desk", "visitors:adalbert", 0)}) | dict([purge("old")])
    new = purge("adalbert"), purge(NEIGHBOUR, is_erased=False), purge("never stored")

    left, repeated = filtered(patient("adalbert", 1) | stays | own({f"E{SLOT:02}": 2, f"W{SLOT:02}": 1}), *new)

    assert left == stays | dict(new) | own({f"E{SLOT:02}": 1, f"W{SLOT:02}": 1})
    assert (repeated.removed, repeated.reverted, repeated.senders) == ({"adalbert"}, {NEIGHBOUR}, set())


def test_the_kept_answers_of_a_purged_entity_stay_without_content_and_key():
    def answer(key, text):
        name = f"{SLOT:02}owner hash {key}"
        return own({f"i{name}": (99, "message", "request", ("", text)), f"{rows.ERASED_ANSWER}{name}": 99})

    stays = answer(NEIGHBOUR, b"cough") | dict([purge("adalbert")])

    left, _ = filtered(answer("adalbert", b"influenza") | answer(NEIGHBOUR, b"cough"), purge("adalbert"))

    assert stays.items() <= left.items()
    ((row, value),) = left.items() - stays.items()
    assert (row[:2], decode_any(value)[:3]) == (b"si", [99, "message", "request"])
    assert [word for word in (b"adalbert", b"influenza") if word in row + value] == []


@pytest.mark.parametrize(
    ("saved", "receivers", "is_named"),
    [
        ({rows.channel_prefix(SLOT, "desk") + bytes(8): encode((KEPT, "adalbert", "desk", 0))}, [], True),
        ({rows.channel_prefix(SLOT, "desk") + bytes(8): encode((KEPT, NEIGHBOUR, "desk", 0))}, [], False),
        (own({"x1": (KEPT, "failed", "patients:adalbert", "desk", 0)}), [], True),
        (own({"x1": (KEPT, "failed", "visitors:adalbert", "desk", 0)}), [], False),
        ({}, ["patients:adalbert"], True),
        ({}, ["visitors:adalbert", f"patients:{NEIGHBOUR}", "patients"], False),
    ],
)
def test_waiting_messages_stay_and_those_from_or_to_a_purged_entity_are_named(saved, receivers, is_named):
    left, repeated = filtered(saved, purge("adalbert"))

    _, *notes = notes_on_purges("patients", repeated, (), receivers)

    assert left == saved | dict([purge("adalbert")])
    assert [note.rpartition("are delivered: ")[2] for note in notes] == ["patients:adalbert"] * is_named


def test_former_values_are_not_said_to_be_back_for_an_entity_that_is_erased_too():
    listed = purge("adalbert", is_erased=False), purge("adalbert", stamp=2 << 20)
    _, repeated = filtered(patient("adalbert", 1) | own({f"E{SLOT:02}": 1}), *listed)

    assert notes_on_purges("patients", repeated, (), ()) == ["patients: 1 entity was purged again"]


class Cure(Message[str]):
    name: str


class Therapy(Workflow):
    async def run(self, _: Cure) -> str:
        await self.sleep(100)
        return "cured"


class Transfer(Workflow):
    therapies: Keyed[Cure]

    async def run(self, message: Cure) -> str:
        try:
            return await self.ask(self.therapies[message.name], message)
        except NoSuchEntity:
            return "purged"


def test_each_asker_of_a_purged_run_gets_its_failure_and_other_runs_go_on(virtual, monkeypatch):
    placement = memory_placement()
    monkeypatch.setattr(runtime, "placement_kind", lambda: placement)
    virtual.add("patients", Therapy, shards=1)
    virtual.add("transfers", Transfer, therapies="patients", shards=1)
    asks = {NEIGHBOUR: "adalbert", OTHERS[0]: "adalbert", OTHERS[1]: NEIGHBOUR}  # all through one outbox
    for key, name in asks.items():
        virtual.tell(f"transfers:{key}", Cure(name=name))
    virtual.run(5)
    stored = placement.rows["patients", 0]
    now_ns = placement.stores["patients", 0]._actor.wall_ns() >> 16 << 16

    left, _ = filtered(stored, purge("earlier"), purge("adalbert", stamp=now_ns), has_runs=True)
    stored.clear()
    stored.update(left)
    placement.stores["patients", 0]._actor.lead(0)

    assert decode_any(left[rows.OWN + entry_of_purged_run("adalbert").encode()]) == now_ns
    assert decode_any(left[f"sW{SLOT:02}".encode()]) == virtual.ask("patients#0", CountShard()).stored == 1
    assert [virtual.ask(f"transfers:{key}", GetResult(), 200) for key in asks] == ["purged", "purged", "cured"]


OLD, NEW = {"patients": {b"old": b""}}, {"patients": {b"new": b""}}


@pytest.mark.parametrize(
    ("count", "in_state", "of_later_save", "cluster", "repeated", "said"),
    [
        (1, OLD, None, "same", OLD, ""),
        (1, OLD, None, "", OLD, ""),
        (2, OLD, None, "same", OLD, ""),
        (1, OLD, NEW, "other", {"patients": {b"old": b"", b"new": b""}}, ""),
        (1, {}, NEW, "", NEW, ""),
        (1, {}, {}, "", {}, ""),
        (1, {}, None, "", {}, "the present state has no list"),
        (1, OLD, None, "other", OLD, "has started from an empty state"),
        (1, None, NEW, "same", NEW, "may come back: it is damaged"),
        (1, None, None, "same", None, "nothing was restored: it is damaged"),
        (1, OLD | {"gone": {}}, None, "same", OLD | {"gone": {}}, ""),
        (0, OLD, None, "same", {}, ""),
    ],
)
def test_a_restore_joins_all_lists_and_says_when_one_is_missing(
    monkeypatch, capsys, count, in_state, of_later_save, cluster, repeated, said
):
    def purges_in_state(_home, _topology):
        if in_state is None:
            raise UserError("it is damaged")
        return {name: dict(each) for name, each in in_state.items()}

    monkeypatch.setattr(purges, "sharded_saves", lambda: SimpleNamespace(purges_in_state=purges_in_state))
    keyed = [node(f"n{index}", keyed=True, sharding=Sharding()) for index in range(count)]
    home = SimpleNamespace(known_cluster=lambda: cluster)
    saved = StateSurvey("", plain={"patients/0": FoundState("", "@keyed:2"), "desk": FoundState("", "kv.store")})
    given = built(node("desk", copies=3), *keyed), home, SimpleNamespace(cluster="same"), saved, of_later_save

    if repeated is None:
        with pytest.raises(UserError, match=said):
            purges.all_purges(*given, say)
    else:
        assert purges.all_purges(*given, say) == repeated
        assert [said in line for line in capsys.readouterr().err.splitlines()] == [True] * bool(said)
