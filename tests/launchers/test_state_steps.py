"""Several steps on states in one `up`, and steps that are cut off. Real folders, no processes."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.launchers.test_custodian import failing, home_in, keeping, on_hosts, texts, write
from tests.launchers.virtual_runs import built, node, virtual
from zactor.errors import UserError
from zactor.launchers.state.custodian import StateCustodian
from zactor.launchers.state.files import LEAVING, StateFiles, StateJob
from zactor.launchers.state.memory import NO_CONSENT, Consent, StatePlace, read_memory
from zactor.launchers.state.plan import StatePlan
from zactor.live.state.stamps import Stamped
from zactor.live.state.statenote import read_note
from zactor.topology.resizes import placed


async def up(custodian: StateCustodian, wanted, consent: Consent = NO_CONSENT) -> None:
    await custodian.carry_out(custodian.plan_launch(wanted, consent, {}).state, wanted)


@virtual
async def test_one_up_discards_then_renames_and_then_moves_each_state_to_its_own_host(tmp_path: Path) -> None:
    home = home_in(tmp_path)
    custodian = keeping(home, on_hosts(tmp_path, *(node(name, hosts=("a",)) for name in ("old", "new", "x", "y"))))
    wanted = on_hosts(tmp_path, node("new", was="old", hosts=("b",)), node("x", hosts=("b",)), node("y", hosts=("a",)))

    await up(custodian, wanted, Consent(("new",)))

    assert texts(tmp_path) == {"b/t/state/new": "old", "b/t/state/x": "x", "a/t/state/y": "y"}
    places = {name: each.place.name for name, each in read_memory(home).records.items()}
    assert places == {"new": "b", "x": "b", "y": "a"}


@virtual
async def test_a_renamed_state_keeps_its_stamp_and_a_discarded_one_loses_it(tmp_path: Path) -> None:
    home = home_in(tmp_path)
    topology = built(node("old"), node("kv", 2, asked=True, repairs=True), node("gone"))
    custodian = keeping(home, topology)
    for name, (process, instance) in placed(topology).items():
        custodian.stamped(Stamped(name, 5, inode=9), process, instance, topology)
    here = custodian.memory.records["old"].place
    wanted = built(node("new", was="old"), topology.nodes["kv"], node("gone"))
    discards = dict.fromkeys(("gone", "kv/1"), (here,))

    await custodian.carry_out(StatePlan(discards, {"kv/1": here}, renames={"old": "new"}), wanted)

    found = {name: custodian.expected(process, [each], wanted) for name, (process, each) in placed(wanted).items()}
    assert (found["new"]["new"].stamp, found["gone"]) == (5, {})
    assert [(each.inode, each.repairs) for name in ("kv/0", "kv/1") for each in found[name].values()] == [
        (9, True),
        (0, True),
    ]


@virtual
async def test_a_state_that_was_moved_by_hand_is_on_record_with_its_stamp(tmp_path: Path) -> None:
    home = home_in(tmp_path)
    custodian = keeping(home, on_hosts(tmp_path, node("docs", hosts=("a",))))
    custodian.memory.stamps[custodian.memory.records["docs"].key] = 5
    wanted = on_hosts(tmp_path, node("docs", hosts=("b",)))
    there = StatePlace("b", wanted.hosts["b"])

    await custodian.carry_out(StatePlan(relocations={"docs": there}), wanted)

    memory = read_memory(home)
    assert (memory.records["docs"].place, memory.stamp_of(memory.records["docs"])) == (there, 5)


@virtual
async def test_a_first_memory_takes_the_state_on_the_own_host_of_a_node(tmp_path: Path) -> None:
    for host in "ab":
        for name in ("x", "y"):
            write(home_in(tmp_path / host), name)
    custodian = StateCustodian(home_in(tmp_path))

    found = custodian.plan_launch(on_hosts(tmp_path, node("x", hosts=("a",)), node("y", hosts=("b",))), NO_CONSENT, {})

    assert {name: each.place.name for name, each in custodian.memory.records.items()} == {"x": "a", "y": "b"}
    assert found.state == StatePlan()


@virtual
async def test_a_founder_whose_folder_could_not_be_made_is_not_on_record(tmp_path: Path, monkeypatch) -> None:
    home = home_in(tmp_path)
    wanted = on_hosts(tmp_path, node("kv", 3, asked=True, repairs=True, hosts=("a", "b")))
    away = {f"127.0.0.1:{tmp_path / 'b'}": "no route"}
    custodian = StateCustodian(home)
    founders = custodian.plan_launch(wanted, NO_CONSENT, away).founders
    with monkeypatch.context() as patch:
        failing(patch, "found")
        await custodian.name_founders(founders)
    assert read_memory(home).records == {}

    await custodian.name_founders(founders)

    assert list(read_memory(home).records) == ["kv/0", "kv/2"]
    assert StateCustodian(home).plan_launch(wanted, NO_CONSENT, away).founders == []


@virtual
async def test_a_discard_that_was_cut_off_does_not_hold_up_the_next(tmp_path: Path) -> None:
    home = home_in(tmp_path)
    for name in ("half", "docs", "other"):
        write(home, name, name)
    (home.state / "half").rename(home.state / LEAVING)
    assert list(StateFiles(home).survey().plain) == ["docs", "other"]

    StateFiles(home).do(StateJob("discard", ("docs",)))

    assert texts(home.state) == {"other": "other"}


@virtual
async def test_another_kind_takes_a_state_in_its_place(tmp_path: Path) -> None:
    home = home_in(tmp_path)
    custodian = keeping(home, built(node("docs")))
    wanted = built(node("docs", kind="other.kind"))
    with pytest.raises(UserError, match="belongs to the kind"):
        await up(custodian, wanted)

    await up(custodian, wanted, Consent(adopt=("docs",)))

    assert read_note(home.state / "docs").kind == read_memory(home).records["docs"].kind == "other.kind"
    assert texts(home.state) == {"docs": "docs"}
