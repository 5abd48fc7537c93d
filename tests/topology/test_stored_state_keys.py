"""The part of a topology that decides about stored state: the fields that are given up."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from zactor.sim.virtual import Virtual
from zactor.topology.instances import add_instance, kinds_in
from zactor.topology.read import read
from zactor.values.storing import droppable_fields

HELLO = "name: t\nnodes: {a: {kind: hello.greeter}, b: {kind: hello.greeter}}\n"


def test_a_process_drops_only_the_fields_that_its_own_instances_have_given_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(droppable_fields, "accepted", set())
    [process] = read(HELLO, Path("t.yaml"), inline=True).processes
    first, second = (replace(each, dropped_fields=(f"Paid.{each.name}",)) for each in process.instances)

    kinds_in([replace(process, instances=(first, second))], ["a"])
    assert droppable_fields.accepted == {"Paid.a"}

    add_instance(Virtual().add("p").life, second)
    assert droppable_fields.accepted == {"Paid.a", "Paid.b"}
