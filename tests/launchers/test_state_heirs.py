"""Which node may take which state: at `up`, at a restore and at an export. By tables, without processes."""

from __future__ import annotations

from contextlib import nullcontext
from itertools import product
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from tests.launchers.virtual_runs import HOSTS, built, node
from zactor.errors import UserError
from zactor.launchers.backup import forms, transfer
from zactor.launchers.backup.archive import SaveHead
from zactor.launchers.backup.forms import check_kinds, memory_of
from zactor.launchers.state.exports import SYSTEMD, check_export, remember_export
from zactor.launchers.state.files import FoundState, StateSurvey
from zactor.launchers.state.memory import Consent, Record, StateMemory, StatePlace
from zactor.launchers.state.plan import StatePlan, StateRefused, Wish, misfits, plan_state
from zactor.live.home.folders import Home
from zactor.topology.model import NodeSpec, Resources

KIND = "hello.greeter"
HERE = StatePlace()
GROUP = {"asked": True, "repairs": True}


def plain(name: str, kind: str = KIND, **more: Any) -> dict[str, Record]:
    return {name: Record(HERE, name, kind, **more)}


def durable(name: str, place: StatePlace = HERE) -> dict[str, Record]:
    return {name: Record(place, f"@durable/{name}", "")}


def plan(records: dict[str, Record], *nodes: NodeSpec, empty: str = "", **wish: Any) -> StatePlan:
    """Plan with the states of all `records` on this computer. No host answers."""
    here = {name: each for name, each in records.items() if each.place == HERE}
    found = {name: FoundState(each.folder, is_empty=name == empty) for name, each in here.items()}
    survey = StateSurvey("/state", plain=found, durable=found)
    consent = Consent(wish.pop("discard", ()), wish.pop("adopt", ()))
    memory = StateMemory(records=records)
    return plan_state(memory, built(*nodes), Wish(consent, "up", **wish), lambda at: survey if at == HERE else "away")


BOTH = plain("old") | plain("new")
STATES = ("old", "old/0", "old/1", "new", "new/0")
TWINS = plain("old/0", is_active=False) | plain("old")
HEIR = node("new", was="old")
HEIRS: dict[str, tuple[dict[str, Record], NodeSpec, dict[str, Any], dict[str, str] | str]] = {
    "was": (plain("old"), HEIR, {}, {"old": "new"}),
    "both have files": (BOTH, HEIR, {}, "has a state of its own"),
    "the heir is empty": (BOTH, HEIR, {"empty": "new"}, {"old": "new"}),
    "the former is empty": (BOTH, HEIR, {"empty": "old"}, {}),
    "the heir is discarded": (BOTH, HEIR, {"discard": ("new",)}, {"old": "new"}),
    "the heir was let go": (plain("old") | plain("new", is_released=True), HEIR, {}, {"old": "new"}),
    "the former is being let go": (plain("old"), HEIR, {"going": ["old"]}, {}),
    "the former once had replicas": (TWINS, HEIR, {}, "two: up --discard-state old, or up --discard-state old/0$"),
    "the former once had replicas, and is empty": (TWINS, HEIR, {"empty": "old"}, "and also that of old;"),
    "the former once had empty replicas": (TWINS, HEIR, {"empty": "old/0"}, {"old": "new"}),
    "the former's replica is discarded": (TWINS, HEIR, {"discard": ("old/0",)}, {"old": "new"}),
    "the former once had none": (plain("old/0") | plain("old", is_active=False), HEIR, {}, "and also that of old/0;"),
    "the former has left two states": (
        plain("old/0", is_active=False) | plain("old", is_active=False),
        HEIR,
        {},
        "two: up --discard-state old/0, or up --discard-state old$",
    ),
    "the heir had replicas": (
        plain("old", is_active=False) | plain("new/0"),
        HEIR,
        {},
        "two: up --discard-state old, or up --discard-state new/0$",
    ),
    "the heir's name has left a replica": (
        plain("old") | plain("new/0", is_active=False),
        HEIR,
        {},
        "two: up --discard-state old, or up --discard-state new/0$",
    ),
    "the heir's name has left a single state": (
        plain("old/0") | plain("new", is_active=False),
        node("new", 2, was="old"),
        {},
        "two: up --discard-state old/0, or up --discard-state new$",
    ),
    "the heir's name has left a replica that was let go": (
        plain("old") | plain("new/0", is_active=False, is_released=True),
        HEIR,
        {},
        {"old": "new"},
    ),
    "replicas": (plain("n"), node("n", 2), {}, "would start without"),
    "replicas, no files": (plain("n"), node("n", 2), {"empty": "n"}, {}),
    "replicas, let go": (plain("n", is_released=True), node("n", 2), {}, {}),
    "replicas inherit": (plain("n"), node("n", 2, inherits=True), {}, {"n": "n/0"}),
    "replicas adopt": (plain("n"), node("n", 2), {"adopt": ("n/0",)}, {"n": "n/0"}),
    "replicas of long ago": (plain("n", is_active=False) | plain("n/0"), node("n", 2), {}, {}),
    "no more replicas": (plain("n/0"), node("n"), {}, {"n/0": "n"}),
    "a peer keeps its number": (plain("n/0"), node("n", **GROUP), {}, "keep the old name"),
    "a whole group": (plain("old/1"), node("new", 2, was="old", **GROUP), {}, {"old/1": "new/1"}),
    "a peer that was let go": (plain("old/1", is_released=True), node("new", 2, was="old", **GROUP), {}, {}),
    "another kind": (plain("n", "other"), node("n"), {}, "belongs to the kind other"),
    "another kind, no files": (plain("n", "other"), node("n"), {"empty": "n"}, {"n": "n"}),
    "another kind adopts": (plain("n", "other"), node("n"), {"adopt": ("n",)}, {"n": "n"}),
    "other shards": (plain("n", "@keyed:4"), node("n", copies=1, keyed=True), {}, "shards: 4"),
    "a host is away": ({"old": Record(StatePlace("a", HOSTS["a"]), "old", KIND)}, HEIR, {}, "out of reach"),
    "a partner is away": (
        durable("old") | durable("far", StatePlace("a", HOSTS["a"])),
        node("new", was="old", durable=1),
        {},
        "needed to rename",
    ),
}


@pytest.mark.parametrize("case", HEIRS)
def test_a_node_takes_over_a_state_only_if_that_is_meant_and_no_other_is_lost(case: str) -> None:
    records, wanted, more, expected = HEIRS[case]

    if isinstance(expected, str):
        with pytest.raises(StateRefused, match=expected):
            plan(records, wanted, **more)
    else:
        assert plan(records, wanted, **more).renames == expected


@pytest.mark.parametrize("replicas", [None, 2])
@pytest.mark.parametrize("empty", ["", *STATES])
def test_a_rename_that_is_admitted_leaves_nothing_for_the_next_plan(replicas: int | None, empty: str) -> None:
    """A deploy plans again for each of its steps, and `was` may stay in the file."""
    heir = node("new", replicas, was="old")
    admitted = 0
    for states in product((None, True, False), repeat=len(STATES)):
        records = {
            name: Record(HERE, name, KIND, is_active)
            for name, is_active in zip(STATES, states, strict=True)
            if is_active is not None
        }
        try:
            renames = plan(records, heir, empty=empty).renames
        except StateRefused:
            continue
        admitted += bool(renames)
        after = {name: each for name, each in records.items() if name not in renames}
        after |= {new: records[old] for old, new in renames.items()}
        after = {name: replace(each, is_active=name in heir.instances()) for name, each in after.items()}
        now_empty = renames.get(empty, "" if empty in renames.values() else empty)

        assert len(set(renames.values())) == len(renames), records
        assert plan(after, heir, empty=now_empty).renames == {}, records
    assert admitted


def test_a_node_that_stays_keeps_its_state_from_a_node_that_names_it() -> None:
    assert plan(plain("old"), node("old"), HEIR).renames == {}


def test_the_name_of_a_state_does_not_discard_the_states_of_its_replicas() -> None:
    replicas = plain("n/0") | plain("n/1")

    assert list(plan(plain("n") | replicas, node("n", 2), discard=("n",)).discards) == ["n"]
    assert sorted(plan(replicas, node("n", 2), discard=("n",)).discards) == ["n/0", "n/1"]


def test_only_a_discarded_peer_with_a_whole_peer_is_told_to_repair_itself() -> None:
    records = plain("n/0") | plain("n/1")

    assert plan(records, node("n", 2, **GROUP), discard=("n/1",)).repairing == {"n/1": HERE}
    assert plan(records, node("n", 2, **GROUP), discard=("n",)).repairing == {}


def test_all_durable_nodes_stop_while_one_is_renamed() -> None:
    records = durable("old") | durable("partner") | plain("docs")

    found = plan(records, node("new", was="old", durable=1), node("partner", durable=1), node("docs"))

    assert found.stops(StateMemory(records=records)).keys() == {"old", "new", "partner"}


COPIES = node("n", 3, copies=3)
KEYED = node("n", 3, copies=3, keyed=True)


@pytest.mark.parametrize(
    ("records", "nodes", "says"),
    [
        (plain("n/0", "@copies"), [node("n", 5, copies=5)], ""),
        (plain("n/0", "@keyed:12"), [KEYED], ""),
        (plain("n/0", ""), [KEYED], ""),
        (plain("n/7", "@copies", is_released=True), [KEYED], ""),
        (plain("n/0", "@copies", is_released=True), [KEYED], "its class is keyed"),
        (plain("n/0", "@keyed:12"), [COPIES], "is not keyed"),
        (plain("n/0", "@copies"), [node("n", durable=1)], "copies: 1"),
        (plain("n"), [COPIES], "cannot become the state of a durable actor"),
        (durable("n"), [COPIES], ""),
        (durable("n"), [KEYED], "its class is keyed"),
        (durable("n/0"), [COPIES], "has replicas"),
        (plain("old/0", "@copies"), [HEIR], "keep the name old"),
        (durable("old"), [node("new", was="old", copies=1)], "keep the name old"),
        (durable("old"), [node("new", was="old", durable=1), COPIES], ""),
        (durable("old"), [node("new", to="n", was="old", durable=1), COPIES], "the shards of n"),
        (durable("old"), [node("new", was="old", durable=1), node("n", to="new", copies=1)], "the shards of n"),
        (plain("old"), [node("new", to="n", was="old"), COPIES], ""),
    ],
)
def test_a_state_fits_only_the_keys_and_copies_that_can_read_it(records: Any, nodes: Any, says: str) -> None:
    found = [because for _, because in misfits(records, built(*nodes))]

    assert [says in because for because in found] == ([True] if says else [])


# --- saves
def head(nodes: dict[str, str]) -> SaveHead:
    return SaveHead(zactor="0", topology="t", file="t.yaml", cluster="", time="", nodes=nodes)


@pytest.mark.parametrize(
    ("was", "wanted", "fits"),
    [
        ("other", node("n"), False),
        ("other", node("n", 2), True),
        ("paxos.replica", node("n", kind="paxos.proposer"), True),
        ("./a.py:Cart", node("n", kind="./b.py:Cart"), False),
        ("./a.py:Cart", node("n", kind="./b.py:Cart", copies=1, version=1), True),
        ("./a.py:Cart", node("n", kind="./a.py:Bag", copies=1, version=1), False),
        ("./a.py:Cart", node("n", kind="./a.py:Bag", copies=1, version=2), True),
    ],
)
def test_a_save_gives_no_node_the_files_of_another_kind(tmp_path: Path, was: str, wanted: NodeSpec, fits: bool) -> None:
    (tmp_path / "n").mkdir()

    if fits:
        check_kinds(head({"n": was}), tmp_path, built(wanted))
    else:
        with pytest.raises(UserError, match="when it was saved"):
            check_kinds(head({"n": was}), tmp_path, built(wanted))


def test_after_a_restore_the_memory_has_the_saved_peers_on_the_hosts_of_their_nodes() -> None:
    saved = StateSurvey("/save", plain={name: FoundState(name, KIND) for name in ("n", "gone", "former")})

    memory = memory_of(head({"n": KIND, "gone": KIND}), saved, built(node("n", hosts=("b",))))

    assert {name: (each.place.name, each.is_active) for name, each in memory.records.items()} == {
        "n": ("b", True),
        "gone": ("a", True),
        "former": ("a", False),
    }


def test_a_save_asks_each_host_with_a_process_that_takes_part_and_only_for_its_own_nodes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transfer, "RemoteState", lambda name, _words, task: (name, task))
    topology = built(node("n", 4, hosts=("a", "b", "c", "a")))

    asked = dict(transfer.sources(topology, Home(tmp_path / "t", "t"), 7, left_out=["n/0", "n/1"]))

    assert list(asked) == ["a", "c"]
    assert (asked["a"].image, [name for name in asked["a"].without if name[0] != "@"]) == (7, ["n/1", "n/2"])
    assert len(asked["a"].without) == 4


# --- exports
@pytest.fixture
def export(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    monkeypatch.setattr("os.fsync", lambda _handle: None)
    home = Home(tmp_path / "t", "t")

    def export(*nodes: NodeSpec, shared: Any = (), target: str = "kubernetes", **more: Any) -> list[str]:
        notes = check_export(home, built(*nodes, shared=shared), target, **more)
        remember_export(home, built(*nodes, shared=shared), target)
        return notes

    return export


@pytest.mark.parametrize(
    "facts", [{"durable": 1}, {"repairs": True}, {"inherits": True}, {"resources": Resources(disk_bytes=1)}], ids=str
)
def test_an_export_keeps_a_state_on_its_volume_also_after_its_node_was_away(export: Any, facts: Any) -> None:
    export(node("n", **facts), node("stateless"))
    export(node("stateless"), shared=["stateless"])

    with pytest.raises(UserError, match="n would leave its volume"):
        export(node("n"), shared=["n"])
    assert "nothing to compare with" in export(node("n"), shared=["n"], target="elsewhere")[0]
    assert "nothing to compare with" in export(node("n"), shared=["n"], target=SYSTEMD)[0]


def test_an_export_removes_only_workers_and_the_peers_that_were_asked_about(export: Any) -> None:
    def nodes(shards: int, workers: int) -> list[NodeSpec]:
        pool = node("pool", to="w", asked=True, only_drains=True)
        return [node("n", shards, copies=1, **GROUP), pool, node("w", workers)]

    export(*nodes(3, 2))
    export(*nodes(3, 1))

    with pytest.raises(UserError, match="state drain n/1"):
        export(*nodes(1, 1), asked_about=["n/2"])
    export(*nodes(1, 1), asked_about=["n/1", "n/2"])


def test_an_export_does_not_give_copies_to_a_durable_node(export: Any) -> None:
    export(node("n", durable=1))

    with pytest.raises(UserError, match="convert the state for a node"):
        export(node("n", copies=1))


@pytest.mark.parametrize(
    ("name", "version", "fits"),
    [("Cart", 2, True), ("Cart", 1, False), ("Bag", 2, False), ("Bag", 3, True), ("Cart", None, False)],
)
def test_a_saved_durable_state_goes_only_to_its_class_or_to_a_later_version(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, version: int | None, fits: bool
) -> None:
    monkeypatch.setattr(forms, "homes_in", lambda _state: {"n": None})
    monkeypatch.setattr(forms, "durable_states", lambda: SimpleNamespace(stored_class=lambda *_given: ("Cart", 2)))
    wanted = built(node("first"), node("n", kind=f"./b.py:{name}", durable=version))

    with nullcontext() if fits else pytest.raises(UserError, match="set version=3 on the durable class"):
        check_kinds(head({"n": "./a.py:Cart"}), tmp_path, wanted)


MEMO = plain("memo", "./notes.py:Memo")
NOTEBOOK = node("notebook", kind="./notes.py:Notebook")


@pytest.mark.parametrize(
    ("records", "new", "fix"),
    [
        (MEMO, NOTEBOOK, "write `was: memo` in notebook"),
        (plain("memo/0") | plain("memo/1"), node("notebook", 2), "write `was: memo` in notebook"),
        (durable("memo"), node("notebook", kind="./notes.py:Notebook", durable=1), "write `was: memo` in notebook"),
        (plain("memo/0", "@keyed:8"), node("notebook", 1, kind="./n.py:N", copies=1, keyed=True), "keep the old name"),
    ],
)
def test_a_new_node_does_not_start_empty_while_its_likely_predecessor_leaves_state(records, new, fix) -> None:
    with pytest.raises(StateRefused, match=f"memo would leave its state behind.*{fix}.*--discard-state notebook"):
        plan(records, new, new=["notebook"])

    assert not plan(records, new, new=["notebook"], discard=("notebook",)).discards


@pytest.mark.parametrize(
    ("records", "other", "more"),
    [
        (MEMO, NOTEBOOK, {}),
        (MEMO, NOTEBOOK, {"new": ["notebook"], "empty": "memo"}),
        (MEMO, node("notebook"), {"new": ["notebook"]}),
        (plain("memo", "./notes.py:Memo", is_active=False), NOTEBOOK, {"new": ["notebook"]}),
    ],
    ids=["no new node", "no state", "a shipped kind", "removed earlier"],
)
def test_any_other_node_may_be_removed(records, other, more) -> None:
    assert not plan(records, other, **more).renames
