"""An attribute that is costly to encode is named in one warning."""

from __future__ import annotations

import pytest

from tests.stateful.durable.shapes import JOURNAL, KEYED, ONE_COPY, only_in
from zactor import Actor, Message, Table, on


class Note(Message[None]):
    count: int


class Diary(Actor, durable=True):
    has_more: bool = True

    def on_start(self) -> None:
        self.lines: list[dict[str, int]] = []

    @on
    def note(self, message: Note) -> None:
        self.lines += [{"number": number} for number in range(message.count)]
        if self.has_more:  # else an entity takes the short way of a commit
            self.text = "x" * 20 * len(self.lines)
            self.rows = Table(dict(enumerate(map(dict, self.lines))))


@pytest.mark.parametrize("has_more", [False, True])
@only_in(JOURNAL, ONE_COPY, KEYED)  # further copies run no handlers
def test_a_growing_list_is_named_once_and_a_text_or_a_table_never(virtual, shape, has_more):
    addresses = ["node:ada", "node:bo"] if shape.is_keyed else ["node"]
    virtual.add("node", shape.kind(Diary), has_more=has_more, **shape.keys)
    for address in addresses:
        virtual.ask(address, Note(count=150))
    assert not virtual.logged("large_attribute")

    for address in addresses * 4:
        virtual.ask(address, Note(count=150))

    [warning] = virtual.logged("large_attribute")
    assert (warning["attribute"], warning["of"]) == ("Diary.lines", addresses[0])
    assert "zactor.Table" in warning["fix"]
