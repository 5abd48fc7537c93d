"""The plan of `up` for durable states, which share journals, and for groups that have lost states. Pure."""

from __future__ import annotations

from typing import Any

import pytest

from tests.launchers.virtual_runs import HOSTS, built, node
from zactor.launchers.state.files import FoundState, StateSurvey
from zactor.launchers.state.memory import Consent, Record, StateMemory, StatePlace
from zactor.launchers.state.plan import StatePlan, StateRefused, Wish, plan_state
from zactor.topology.model import Host, Topology

A, B = (StatePlace(name, HOSTS[name]) for name in "ab")
JOURNALS = "@durable/shared"
SHOP = built(node("shop", durable=1, hosts=("a",)), node("bank", durable=1, hosts=("a",)), shared=["shop", "bank"])
RECORDS = {name: Record(A, JOURNALS, "") for name in ("shop", "bank")}
STAMP = 5


def plan(records: dict[str, Record], wanted: Topology, surveys: dict[str, Any], **wish: Any) -> StatePlan:
    """Plan with a survey for each address that answers."""
    memory = StateMemory(records=records, stamps={each.key: STAMP for each in records.values()})
    consent = Consent(wish.pop("discard", ()), wish.pop("adopt", ()))
    return plan_state(memory, wanted, Wish(consent, "up", **wish), lambda at: surveys.get(at.host.address, "no route"))


def journals(*names: str, stamp: int = STAMP, folder: str = JOURNALS, **more: Any) -> dict[str, StateSurvey]:
    durable = dict.fromkeys(names, FoundState(folder))
    return {A.host.address: StateSurvey("/state", durable=durable, stamps={folder: stamp}, **more)}


def folders(place: StatePlace = A, **stamps: int) -> dict[str, StateSurvey]:
    stamps = {name.replace("_", "/"): stamp for name, stamp in stamps.items()}
    plain = {name: FoundState(name, order=stamp) for name, stamp in stamps.items()}
    return {place.host.address: StateSurvey("/state", plain=plain, stamps=stamps)}


def peers(name: str, count: int) -> dict[str, Record]:
    return {f"{name}/{number}": Record(A, f"{name}/{number}", "") for number in range(count)}


@pytest.mark.parametrize(
    ("found", "refusal"),
    [
        (journals("shop"), "the state of the node bank is missing"),
        (journals("shop", "bank", stamp=STAMP - 1), "is an older copy"),
        (journals("shop", "bank", folder="@durable/former", stamp=STAMP + 1), "is an older copy"),
    ],
    ids=["a mate is lost", "older journals", "the journals of an earlier process"],
)
def test_a_durable_node_starts_only_if_all_states_of_its_journals_are_there(found: Any, refusal: str) -> None:
    assert plan(RECORDS, SHOP, journals("shop", "bank"), starting=["shop"]) == StatePlan()
    assert plan(RECORDS, SHOP, found, starting=[]) == StatePlan()

    with pytest.raises(StateRefused, match=refusal):
        plan(RECORDS, SHOP, found, starting=["shop"])


def test_journals_whose_list_is_damaged_do_not_count_as_lost() -> None:
    assert plan(RECORDS, SHOP, journals(damaged=(JOURNALS,))) == StatePlan()


def test_an_adoption_is_for_the_named_node_alone_even_if_that_does_not_start() -> None:
    older = journals("shop", "bank", stamp=STAMP - 1)

    with pytest.raises(StateRefused, match="--adopt-state bank"):
        plan(RECORDS, SHOP, older, adopt=("shop",), starting=[])
    assert plan(RECORDS, SHOP, older, adopt=("shop", "bank"), starting=[]).adopts == ["shop", "bank"]


def test_a_durable_node_stops_while_its_state_goes_into_its_first_copy() -> None:
    records = {"shop": RECORDS["shop"]}
    wanted = built(node("shop", 3, copies=3, hosts=("a",)))

    found = plan(records, wanted, journals("shop"), starting=[])

    assert (found.imports, found.renames) == ({"shop": "shop/0"}, {})
    assert found.stops(StateMemory(records=records)).keys() == {"shop", "shop/0"}
    with pytest.raises(StateRefused, match="the state of the node shop is missing"):
        plan(records, wanted, journals(), starting=[])


def test_a_state_is_not_renamed_on_a_host_that_is_away() -> None:
    records = {"old": Record(A, "old", "")}

    assert plan(records, built(node("old", hosts=("a",))), {}) == StatePlan()
    with pytest.raises(StateRefused, match="which new takes over"):
        plan(records, built(node("new", was="old", hosts=("a",))), {})


def test_a_whole_state_is_not_left_behind_for_a_new_address_that_does_not_answer() -> None:
    records = {"n": Record(A, "n", "")}
    wanted = built(node("n", hosts=("a",)), hosts={"a": Host("127.0.0.9")})

    with pytest.raises(StateRefused, match="cannot be moved there"):
        plan(records, wanted, folders(n=STAMP))
    assert list(plan(records, wanted, {}).relocations) == ["n"]


def test_a_target_with_the_same_stamp_is_no_reason_to_leave_the_source() -> None:
    found = plan({"n": Record(A, "n", "")}, built(node("n", hosts=("b",))), folders(n=STAMP) | folders(B, n=STAMP))

    assert (found.moves, found.relocations) == ({"n": B}, {})


def test_a_peer_does_not_adopt_an_older_state_while_another_peer_is_whole() -> None:
    wanted = built(node("kv", 2, asked=True, repairs=True, hosts=("a",)))

    assert plan(peers("kv", 2), wanted, folders(kv_0=STAMP, kv_1=1), adopt=("kv",)).adopts == []
    assert plan(peers("kv", 2), wanted, folders(kv_1=1), adopt=("kv",)).adopts == ["kv/1"]
    with pytest.raises(StateRefused, match="is missing"):
        plan(peers("kv", 2), wanted, folders(), adopt=("kv",))


def test_neither_a_new_peer_nor_another_group_can_repair_a_lost_state() -> None:
    wanted = built(*(node(name, 2, asked=True, repairs=True, hosts=("a",)) for name in ("kv", "other")))

    with pytest.raises(StateRefused, match="the state of the node kv/0 is missing"):
        plan(peers("kv", 1) | peers("other", 2), wanted, folders(other_0=STAMP, other_1=STAMP))


def test_a_peer_whose_host_is_gone_repairs_itself_on_its_new_host() -> None:
    records = peers("kv", 1) | {"kv/1": Record(StatePlace("c", HOSTS["c"]), "kv/1", "")}
    wanted = built(node("kv", 2, asked=True, repairs=True, hosts=("a", "b")))

    found = plan(records, wanted, folders(kv_0=STAMP) | folders(B))

    assert (found.moves, found.relocations) == ({}, {"kv/1": B})


def test_the_advice_never_discards_the_states_of_whole_replicas() -> None:
    wanted = built(node("n", 2, hosts=("a",)))

    with pytest.raises(StateRefused, match=r"--discard-state n/1$"):
        plan(peers("n", 2), wanted, folders(n_0=STAMP))
    with pytest.raises(StateRefused, match=r"--discard-state n$"):
        plan(peers("n", 2), wanted, folders())
