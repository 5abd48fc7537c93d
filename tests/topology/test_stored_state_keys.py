"""The parts of a topology that decide about stored state: `list_purges`, and the fields that a return gives up."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from zactor.errors import UserError
from zactor.sim.virtual import Virtual
from zactor.topology.instances import add_instance, kinds_in
from zactor.topology.read import read
from zactor.values import droppable_fields

HELLO = "name: t\nnodes: {a: {kind: hello.greeter}, b: {kind: hello.greeter}}\n"

SHOP = """\
from zactor import Actor
class Cart(Actor, durable=True, keyed=True): pass
class Ledger(Actor, durable=True): pass
"""


@pytest.mark.parametrize("written", ["1", "'true'", "[]"])
def test_list_purges_is_true_or_false(written: str) -> None:
    with pytest.raises(UserError, match="list_purges: expected true or false"):
        read(f"{HELLO}list_purges: {written}", Path("t.yaml"))


@pytest.mark.platform
@pytest.mark.parametrize(("line", "is_on"), [("", False), ("list_purges: false", False), ("list_purges: true", True)])
def test_only_keyed_nodes_list_their_purges_and_only_on_request(folder: Path, line: str, is_on: bool) -> None:
    (folder / "purged.py").write_text(SHOP)
    nodes = "nodes: {carts: {kind: ./purged.py:Cart}, ledger: {kind: ./purged.py:Ledger, copies: 3}}"

    topology = read(f"name: t\n{nodes}\n{line}", folder / "t.yaml")

    assert [node.sharding.lists_purges for node in topology.nodes.values()] == [is_on, False]


def test_a_process_drops_only_the_fields_that_its_own_instances_have_given_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(droppable_fields, "accepted", set())
    [process] = read(HELLO, Path("t.yaml"), inline=True).processes
    first, second = (replace(each, dropped_fields=(f"Paid.{each.name}",)) for each in process.instances)

    kinds_in([replace(process, instances=(first, second))], ["a"])
    assert droppable_fields.accepted == {"Paid.a"}

    add_instance(Virtual().add("p").life, second)
    assert droppable_fields.accepted == {"Paid.a", "Paid.b"}
