"""The hidden files of a state folder: the note of its owner, and the marker of a setback."""

from __future__ import annotations

import msgspec
import pytest

from zactor import Actor, method
from zactor.errors import UserError
from zactor.storage.setbacks import Setback, clear_setback, marking, parse_setback, read_setback
from zactor.storage.statefolder import (
    PLAIN_FORMAT,
    STATE_FORMAT,
    StateNote,
    carry_out,
    is_same_kind,
    note_for,
    noting,
    parse_note,
)
from zactor.testing.faults import Simulated
from zactor.world import DiskOperation, Read, Write

NOTE = StateNote(STATE_FORMAT, "node", "@kind", "cluster")
FIELDS = msgspec.structs.asdict(NOTE)


def stored(**changes: object) -> bytes:
    return msgspec.json.encode({name: value for name, value in (FIELDS | changes).items() if value is not None})


def test_only_a_state_that_zactor_writes_itself_has_the_newest_format():
    assert note_for("node", "@kind", "cluster") == NOTE
    assert note_for("node", "kind", "cluster").format == PLAIN_FORMAT


@pytest.mark.parametrize(
    ("content", "note"),
    [
        (stored(), NOTE),
        (stored(zactor=None), msgspec.structs.replace(NOTE, zactor="")),
        (stored(format="3"), None),
        (stored(node=None), None),
        (b"[]", None),
        (b'{"node": "\xff"}', None),
        (b"", None),
    ],
    ids=range(7),
)
def test_a_note_is_written_again_unless_it_is_whole_and_the_same(content, note):
    written = []

    def perform(operation: DiskOperation) -> bytes | None:
        if isinstance(operation, Write):
            written.append(operation.data)
        return content if isinstance(operation, Read) else None

    carry_out(noting("folder", NOTE), perform)

    assert parse_note(content, "here") == note
    assert written == ([] if note == NOTE else [stored()])


@pytest.mark.parametrize(("version", "hint"), [("9.9", "9.9"), (None, "a newer one")])
def test_a_newer_format_is_refused_with_the_version_that_reads_it(version, hint):
    with pytest.raises(UserError, match=f"^here: the state has format {STATE_FORMAT + 1}, .* wrote it: {hint}$"):
        parse_note(stored(format=STATE_FORMAT + 1, zactor=version), "here")


@pytest.mark.parametrize(
    ("before", "now", "is_same"),
    [
        ("kv.store", "kv.store", True),
        ("__main__:Store", "./store.py:Store", True),
        ("__main__:Store", "./store.py:OtherStore", False),
        ("store:Store", "other.store:Store", False),
    ],
)
def test_a_state_belongs_to_its_kind_or_to_the_class_that_a_script_had(before, now, is_same):
    assert is_same_kind(before, now) == is_same


def test_a_damaged_setback_counts_as_an_older_folder():
    contents = (b"", b'{"cause": "lost", "wall_ns": 5}', b'{"cause": "lo', b'{"cause": "\xff", "wall_ns": 5}')

    assert list(map(parse_setback, contents)) == [None, Setback("lost", 5), Setback("older", 0), Setback("older", 0)]


class Keeper(Actor):
    @method
    def add_child(self) -> str:
        return self.spawn(Keeper, "child").name

    @method
    async def take(self, *, of_parent: bool) -> Setback | None:
        setback = await read_setback(self, of_parent=of_parent)
        await clear_setback(self, of_parent=of_parent)
        return setback


@pytest.mark.parametrize("is_child", [False, True])
def test_a_child_reads_and_clears_the_setback_of_its_node_only_on_request(is_child):
    setback = Setback("older", 7)
    with Simulated(1) as stage:
        stage.add("node", Keeper)
        child = stage.ask("node", Keeper.add_child())
        for operation in marking("node", setback):
            stage.sim.machines["node"].do(operation)

        assert stage.ask(child, Keeper.take(of_parent=False)) is None
        taken = [stage.ask(child if is_child else "node", Keeper.take(of_parent=True)) for _ in range(2)]

    assert taken == [setback, None]
