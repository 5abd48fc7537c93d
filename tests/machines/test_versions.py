"""Old and new code apply each entry alike, until one entry puts a new version or new settings in force."""

import dataclasses
import sys
import uuid

import pytest

from tests.machines import stores
from tests.machines.stores import Driven, Item, StoreV1, StoreV2, encode_call
from zactor import Machine, Refused, UserError, method, query


def snapshot_of(kind, **settings):
    peer = Driven(kind, **settings)
    peer.ask(StoreV1.append("a", "1"))
    return peer.snapshot()


def test_new_code_runs_the_old_class_until_the_definition_changes():
    old, new = (Driven(kind, snapshot_of(StoreV1)) for kind in (StoreV1, StoreV2))
    calls = [StoreV1.append("a", "2"), StoreV2.append("b", "3"), StoreV2.append("b", "3", 2), StoreV2.drop("a")]

    results = [[peer.submit(encode_call(call)) for call in calls] for peer in (old, new)]

    assert results[0] == results[1]
    assert old.snapshot() == new.snapshot()
    assert vars(new.machine) == {"size_max": 1_000, "values": {"a": "12", "b": "3"}}
    for call in (calls[2], calls[3], StoreV2.item("a")):
        with pytest.raises(Refused):
            new.ask(call)

    new.define()

    assert new.machine.upgraded_at == new.index
    new.ask(StoreV1.append("a", "4"))  # a client with old code
    assert new.ask(StoreV2.item("a")) == Item("124", 1)
    assert new.ask(StoreV2.drop("b")) is True


def test_each_upgrade_runs_once_and_in_order_also_if_versions_are_skipped():
    class Plain(StoreV2, version=3):
        pass

    class Counting(Plain, version=5):
        def upgrade(self, version):
            self.values = {key: Item(item.value, version) for key, item in self.values.items()}

    peer = Driven(Counting, snapshot_of(StoreV1))
    peer.define()
    peer.define()

    assert peer.machine.values == {"a": Item("1", 3)}


def test_a_late_definition_of_an_older_version_does_nothing():
    peer = Driven(StoreV2)

    peer.define(by=Driven(StoreV1, size_max=1))

    assert (type(peer.machine), peer.machine.size_max) == (StoreV2, 1_000)


def test_a_new_command_needs_no_version_and_waits_for_its_definition():
    class Clearing(StoreV1):
        @method
        def clear(self) -> None:
            self.values.clear()

    peer = Driven(Clearing, snapshot_of(StoreV1))
    with pytest.raises(Refused, match="begins to work when all peers have its code"):
        peer.ask(Clearing.clear())

    peer.define()
    peer.ask(Clearing.clear())

    assert peer.machine.values == {}


def test_a_setting_changes_with_the_definition_and_not_with_the_start_of_a_peer():
    peer = Driven(StoreV1, snapshot_of(StoreV1, size_max=5), size_max=1)
    peer.ask(StoreV1.append("a", "22"))

    peer.define()

    with pytest.raises(Refused, match="too long"):
        peer.ask(StoreV1.append("a", "22"))


def test_a_changed_default_replaces_no_state():
    class Before(Machine):
        balance: int = 10
        count = 0

        @method
        def pay(self) -> None:
            self.balance -= 1

    class After(Before):
        balance: int = 50
        count = 7

    before = Driven(Before)
    before.ask(Before.pay())
    after = Driven(After, before.snapshot())
    after.define()

    assert vars(after.machine) == {"balance": 9, "count": 0}

    after.define(by=Driven(After, balance=20))
    assert after.machine.balance == 20  # an operator has asked for that


def edited(version=None, **changes):
    """Return `StoreV1` as it is after an edit in place."""

    def append(self, key: str, value: str) -> None: ...

    def get(self, key: str) -> str | None: ...

    body = {"__annotations__": {"size_max": int}, "size_max": 1_000, "values": {}}
    body |= {"append": method(append), "get": query(get)} | changes
    return type("Store", (Machine,), {name: each for name, each in body.items() if each is not None}, version=version)


def append_number(self, key: str, value: int) -> None: ...


def append_often(self, key: str, value: str, times: int = 1) -> None: ...


def append_and_count(self, key: str, value: str) -> int: ...


@pytest.mark.parametrize(
    ("changes", "error"),
    [
        ({"append": None}, "the command append is gone in version 1"),
        ({"append": method(append_number)}, "a type of append has changed"),
        ({"append": method(append_often)}, "a type of append has changed"),
        ({"append": method(append_and_count)}, "a type of append has changed"),
        ({"values": None, "texts": {}}, "the attribute texts is new"),
        ({"count": 0}, "the attribute count is new"),
        ({"__annotations__": {"size_max": int, "name": str}}, "the attribute name is new"),
        ({"version": 2}, "Version 1 runs until all peers have the new code"),
    ],
)
def test_an_edit_in_place_is_refused_with_the_way_to_write_it(changes, error):
    Driven(edited(), snapshot_of(StoreV1))
    kind = edited(**changes)

    given = {"name": "a"} if "__annotations__" in changes else {}

    def restore():
        Driven(kind, snapshot_of(StoreV1), **given)

    for start in (restore, lambda: Driven(kind, [], **given).define(by=Driven(StoreV1))):
        with pytest.raises(UserError, match=r"class Store\(StoreV1, version=2\)") as refusal:
            start()
        assert len(str(refusal.value)) < 280  # a status shows no more
    with pytest.raises(UserError, match=error):
        restore()


def counting(*fields):
    """Return a machine whose command answers with an object that has these fields."""
    answer = dataclasses.make_dataclass("Count", [(name, int, 0) for name in fields])

    def count(self):
        return answer(**{name: len(name) for name in fields})

    count.__annotations__ = {"return": answer}
    return type("Counter", (Machine,), {"count": method(count)})


def test_a_client_reads_an_answer_of_another_version_and_a_peer_refuses_that_change():
    old, new = counting("a"), counting("new", "a")

    assert vars(Driven(new).ask(old.count())) == {"a": 1}
    with pytest.raises(UserError, match="a type of count has changed"):
        Driven(new, Driven(old).snapshot())


def test_an_attribute_with_a_stored_value_cannot_go():
    with pytest.raises(UserError, match="the attribute values is gone"):
        Driven(edited(values=None), snapshot_of(StoreV1))


def test_old_code_refuses_an_upgraded_state():
    with pytest.raises(UserError, match="An upgrade cannot be undone"):
        Driven(StoreV1, snapshot_of(StoreV2))


def test_the_old_class_may_go_after_the_upgrade():
    peer = Driven(StoreV2, snapshot_of(StoreV1))
    peer.define()
    members = {name: each for kind in (StoreV1, StoreV2) for name, each in vars(kind).items()}
    body = {name: members[name] for name in ("size_max", "values", "upgraded_at")}
    body |= {name: method(members[name].function) for name in ("append", "drop")}
    joined = type("Store", (Machine,), body | {"__annotations__": {"size_max": int}}, version=2)

    again = Driven(joined, peer.snapshot())

    assert again.machine.values == {"a": Item("1", 0)}
    assert len(set(again.adapter.definition_marks())) == 1


@pytest.mark.parametrize(
    ("fields", "version", "error"),
    [
        (["value", "revision", ("tag", str, "new")], 2, "the class Item of the state has changed in version 2"),
        (["value", "revision", ("tag", str, "new")], 3, ""),
        (["value", "revision", ("tag", str, dataclasses.field(default_factory=uuid.uuid4))], 3, "default_factory"),
        (["text", "revision"], 3, "Item.value is stored, and the class has no such field any more"),
    ],
)
def test_a_class_of_the_state_changes_only_with_a_version_and_loses_nothing(monkeypatch, fields, version, error):
    snapshot = snapshot_of(StoreV2)
    types = {"revision": int}
    fields = [(each, types.get(each, str)) if isinstance(each, str) else each for each in fields]
    changed = dataclasses.make_dataclass("Item", fields, namespace={"__module__": stores.__name__})
    changed.__module__ = stores.__name__
    monkeypatch.setattr(sys.modules[stores.__name__], "Item", changed)
    kind = StoreV2 if version == 2 else type("Store", (StoreV2,), {}, version=version)

    if error:
        with pytest.raises(UserError, match=error):
            Driven(kind, snapshot)
    else:
        assert Driven(kind, snapshot).machine.values == {"a": changed("1", 1, "new")}
