"""An attribute that is costly to encode is named in one warning."""

from __future__ import annotations

import pytest

from zactor import Actor, Message, Table, on


class Note(Message[None]):
    count: int


class Diary(Actor, durable=True):
    def on_start(self) -> None:
        self.lines: list[dict[str, int]] = []
        self.text = ""
        self.rows: Table[int, dict[str, int]] = Table()

    @on
    def note(self, message: Note) -> None:
        self.lines += [{"number": number} for number in range(message.count)]
        self.text += "x" * 20 * message.count
        self.rows.update({len(self.rows) + number: {"number": number} for number in range(message.count)})


class Diaries(Diary, keyed=True):
    pass


@pytest.mark.parametrize(
    ("kind", "given", "addresses"),
    [(Diary, {}, ["node"]), (Diary, {"copies": 1}, ["node"]), (Diaries, {"shards": 2}, ["node:ada", "node:bo"])],
)
def test_a_growing_list_is_named_once_and_a_text_or_a_table_never(virtual, kind, given, addresses):
    virtual.add("node", kind, **given)
    for address in addresses:
        virtual.ask(address, Note(count=150))
    assert not virtual.logged("large_attribute")

    for address in addresses * 4:
        virtual.ask(address, Note(count=150))

    [warning] = virtual.logged("large_attribute")
    assert (warning["attribute"], warning["of"]) == (f"{kind.__name__}.lines", addresses[0])
    assert "zactor.Table" in warning["fix"]
