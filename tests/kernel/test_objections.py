"""The right that each letter of a client needs. A key with all the other rights is refused. Pure."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec
import pytest

from zactor.kernel.addresses import ASKED, INSPECTED, READ_FEED, SENT, WAITING, WhoLeads
from zactor.kernel.connections.rights import RIGHTS, Rights
from zactor.kernel.formats.wire import FIRST, TOLD, Asked, Letter
from zactor.live.home import client_keys
from zactor.message import BUILT_IN, CLIENT_NUMBER, first_id

ALL = {"ask", "tell", "watch", "erase", "query", "work"}
ASK = Asked(10**9, ())
ERASING = ("EraseEntity", "EraseRun", "OpenReserve", "CountLeftovers", "PurgeEntities", "PurgeFormerValues")
NEEDS = [
    ("shop.Buy", None, "tell"),
    ("shop.Buy", ASK, "ask"),
    ("$watch", None, "watch"),
    ("$subscribe", None, "watch"),
    (READ_FEED, ASK, "watch"),
    (f"{BUILT_IN}ScanState", ASK, "query"),
    *((f"{BUILT_IN}{name}", ASK, "ask") for name in ("ListKeys", "StartRun", "StartRunAgain", "RetryRun")),
    *((f"{BUILT_IN}{name}", ASK, "ask") for name in ("CancelFoundRun", "RetryFoundRun")),
    *((f"{BUILT_IN}{name}", ASK, "ask") for name in ("PauseLimit", "ResumeLimit", "GetLimitPause")),
    *((f"{BUILT_IN}{name}", ASK, "erase") for name in (*ERASING, "CheckPurge", "PurgeRecordings")),
]


def key_with(rights: set[str]) -> Rights:
    may = tuple(right for right in RIGHTS if right in rights)
    return Rights("ada", may, ("shop",), "erase" in rights, "query" in rights, "work" in rights)


def objection(key: Rights, kind: str, ask: Any, target: str = "shop") -> str:
    letter = Letter(0, 0, 0, first_id(CLIENT_NUMBER, 1) + 1, 0, 0, 0, msgspec.Raw(b"\xc0"), ask)
    return key.objection("@client", kind, target, "@client", letter)


@pytest.mark.parametrize(("kind", "ask", "right"), NEEDS)
def test_a_letter_needs_its_own_right_for_its_own_node(kind: str, ask: Any, right: str) -> None:
    for written in (kind,) if kind.startswith("$") else (kind, f"{kind}#layout"):
        for target in ("shop", "shop/1", "shop:bob", "shop#3"):
            assert objection(key_with({right}), written, ask, target) == ""
            assert f"does not let you {right} {target}" in objection(key_with(ALL - {right}), written, ask, target)
        for target in ("bank", "shops", "bank:shop", "bank/shop"):
            assert "does not let you" in objection(key_with(ALL), written, ask, target)


@pytest.mark.parametrize(
    "kind",
    [
        "zactor.RecoverShards",
        "zactor.StepAside",
        "zactor.MayRestart",
        "replication.LendState",
        "replication.ReadLoan",
        f"{BUILT_IN}OfALaterVersion",
    ],
)
def test_no_right_covers_the_messages_of_operators(kind: str) -> None:
    for written in (kind, f"{kind}#layout"):
        for ask in (ASK, None):
            assert "where the topology was started" in objection(key_with(ALL), written, ask)


READER = Rights("ada", (), ("shop",), may_read=True)


def test_of_all_shipped_messages_a_reader_may_only_ask_the_questions_to_a_store_and_to_file_servers() -> None:
    lines = (Path(__file__).parents[1] / "compatibility" / "wire_names.txt").read_text().splitlines()
    kinds = {line.split()[0] for line in lines if line[:1].isalpha()} - {WhoLeads.wire}
    reads = {"replication.Query", "replication.Watch", "replication.FindTermStart"}
    reads |= {"files.ReadChunk", "files.ReadChecksums", "files.ReadSmall"}

    assert {"replication.Submit", "replication.EndSession", "raft.RemovePeer", "files.DropChunks"} < kinds
    assert {kind for kind in kinds if not objection(READER, f"{kind}#layout", ASK, "shop/1")} == reads
    assert all(objection(READER, kind, None) for kind in (*kinds, "$watch", "$subscribe"))
    assert all(objection(READER, kind, ASK, "bank") for kind in reads)
    assert not any(objection(key_with({"ask"}), kind, ASK) for kind in (*reads, "replication.Submit"))


@pytest.mark.parametrize("sort", [ASKED, SENT, INSPECTED, WAITING])
def test_a_reader_has_no_session_with_a_durable_actor(sort: str) -> None:
    assert objection(READER, "replication.Query", Asked(10**9, (("$session", 1), (sort, 1), (":bob", 0))))


def test_a_revoked_reader_reads_nothing() -> None:
    assert objection(client_keys.revoked({"A": READER}, "ada")["A"], "replication.Query", ASK)


def test_a_key_uses_only_its_own_idempotency_keys() -> None:
    def with_key_of(owner: str) -> str:
        return objection(key_with(ALL), "shop.Buy", Asked(10**9, ((f"$-{owner} order", 0), (FIRST, 0))))

    assert with_key_of("ada") == ""
    assert {with_key_of(owner) for owner in ("bob", "adam", "")} == {"a client uses only its own idempotency keys"}


def test_a_revoked_key_has_no_right_left_and_the_others_keep_theirs() -> None:
    keys = {"A": key_with(ALL), "B": Rights("bob", (), may_work=True), "C": Rights("cy")}

    after = client_keys.revoked(client_keys.revoked(keys, "ada"), "bob")

    assert after["A"].granted == after["B"].granted == ()
    assert all(objection(after["A"], kind, ask) for kind, ask, _ in NEEDS)
    assert after["C"] == keys["C"]


@pytest.mark.parametrize(
    ("chain", "right"),
    [
        ((("$session", 1), (FIRST, 1)), "ask"),
        ((("$session", 1), (ASKED, 1), (":bob", 0)), "ask"),
        ((("$session", 1), (ASKED, 1), (":bob", 0), ("$-ada order", 0)), "ask"),
        ((("$session", 1), (SENT, 1), (":bob", 0)), "tell"),
        ((("$session", 0), (INSPECTED, 0), (":bob", 0)), "ask"),
        ((("$session", 0), (WAITING, 0), (":bob", 0)), "ask"),
    ],
)
def test_a_message_in_a_session_needs_the_right_of_its_sort(chain: Any, right: str) -> None:
    ask = Asked(10**9, chain)

    assert objection(key_with({right}), "shop.Buy", ask) == ""
    assert f"does not let you {right}" in objection(key_with(ALL - {right}), "shop.Buy", ask)


@pytest.mark.parametrize(
    "chain",
    [
        (("$session", 1),),
        (("bank", 1), (FIRST, 1)),
        (("$session", 1), (TOLD, 1)),
        (("$session", 1), (TOLD, 1), (":bob", 0)),
        (("$session", 1), (FIRST, 1), (":bob", 0)),
        (("$session", 1), (SENT, 1), (":bob", 0), ("$-ada order", 0)),
        (("$session", 1), (FIRST, first_id(1, 1))),
    ],
)
def test_a_chain_that_no_session_of_a_client_has_is_refused(chain: Any) -> None:
    assert (
        objection(key_with(ALL), "shop.Buy", Asked(10**9, chain)) == "a client may not ask on behalf of another actor"
    )


def test_an_idempotency_key_for_an_entity_must_be_the_clients_own_too() -> None:
    chain = (("$session", 1), (ASKED, 1), (":bob", 0), ("$-bob order", 0))

    assert "only its own idempotency keys" in objection(key_with(ALL), "shop.Buy", Asked(10**9, chain))


@pytest.mark.parametrize("right", sorted(ALL))
def test_any_right_shows_who_leads_its_nodes_and_only_some_count_a_shard(right: str) -> None:
    key = key_with({right})

    assert objection(key, WhoLeads.wire, ASK) == ""
    assert "does not let you" in objection(key, WhoLeads.wire, ASK, "bank")
    assert (objection(key, f"{BUILT_IN}CountShard", ASK) == "") == (right in ("ask", "erase", "query"))
