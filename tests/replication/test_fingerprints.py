"""What the fingerprint of a machine covers, and which machines have none."""

from __future__ import annotations

import threading
from collections import OrderedDict, deque

import pytest

from zactor.replication.guards import fingerprints
from zactor.replication.guards.fingerprints import fingerprint


def machine(of_class: dict[str, object] | None = None, **attributes: object) -> object:
    made = type("Machine", (), of_class or {})()
    vars(made).update(attributes)
    return made


def test_a_fingerprint_counts_the_containers_of_the_class_and_needs_some_state():
    base = type(machine({"items": [1]}))

    assert fingerprint(machine()) is fingerprint(machine({"limit": 1, "__names__": ["a"]})) is None
    assert len({fingerprint(machine({"items": each})) for each in ([1], [2], {1}, {1: 1})} - {None}) == 4
    assert fingerprint(type("Machine", (base,), {"items": [2]})()) == fingerprint(machine({"items": [2]}))


def test_a_fingerprint_looks_into_objects_at_any_place_and_never_at_their_addresses():
    class Items(list):
        pass

    class Bag:
        def __init__(self, item: object) -> None:
            self.item = item

        def __reduce__(self) -> tuple[object, ...]:
            return Bag, (), None, (each for each in [self.item])

    def marks(number: int) -> list[int | None]:
        inner = machine(number=number)
        shared = [number]
        holders = [{inner: 0}, {0: inner}, {inner}, frozenset([inner]), [inner], (inner,), deque([inner])]
        holders += [OrderedDict(a=inner), Items([inner]), Bag(inner), [shared] * 2]
        return [fingerprint(machine(held=each)) for each in holders]

    assert marks(1) == marks(1)
    assert len({*marks(1), *marks(2)} - {None}) == 22
    shared = [1]
    assert fingerprint(machine(held=[shared, shared])) == fingerprint(machine(held=[[1], [1]]))


def test_a_fingerprint_passes_over_code_and_circles():
    def circular(code: object) -> int | None:
        made = machine(code=code, items=[])
        made.items += [made, made.items]
        return fingerprint(made)

    assert len({circular(each) for each in (len, int, lambda: 0, threading, threading.Event().set)} - {None}) == 1
    assert circular(lambda: 0) is not None


@pytest.mark.parametrize(
    "value_of",
    [
        bytes,
        lambda size: [bytes(size)],
        lambda size: [[]] * (size // 512),
        lambda size: [1] * (size // 44),
        lambda size: set(range(size // 44)),
        lambda size: dict.fromkeys(range(size // 88), 1),
    ],
    ids=["text", "texts", "objects", "list of numbers", "set of numbers", "dict of numbers"],
)
def test_a_machine_that_is_too_large_has_no_fingerprint(monkeypatch, value_of):
    monkeypatch.setattr(fingerprints, "WALKED_SIZE_MAX", 20_000)

    assert [fingerprint(machine(held=value_of(size))) is None for size in (10_000, 20_000)] == [False, True]
