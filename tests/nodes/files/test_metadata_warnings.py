"""What the metadata server tells operators about settings, health and drains."""

from __future__ import annotations

from typing import Any

import pytest

from nodes.files import operations as op
from nodes.files.messages import BLOCK_SIZE, CHUNK_SIZE_MAX, NoRoom
from nodes.files.metaserver.actor import Metadata
from nodes.files.metaserver.draining import let_go, may_go, welcome
from nodes.files.metaserver.health import Health, ServerHealth
from tests.nodes.files.machine import MIB, Machine
from zactor.actor import Need, NodeConfig
from zactor.topology.costs import without_effect
from zactor.topology.read import read


@pytest.mark.parametrize(("replicas", "copies", "least"), [(1, 1, []), (1, 2, [1]), (2, 1, [2]), (5, 3, [3, 1])])
def test_a_host_must_not_have_a_majority_of_several_replicas_nor_all_of_several_copies(replicas, copies, least):
    instances = tuple(f"m/{number}" for number in range(replicas))

    needs: list[Need] = list(Metadata.needs(NodeConfig("m", {"copies": copies}, {"servers": ("s",)}, {}, instances)))

    assert [each.least for each in needs] == least
    assert [each.actors for each in needs] == [instances] * (replicas > 1) + [("s",)] * (copies > 1)


@pytest.mark.parametrize(
    ("name", "allowed", "refused"),
    [
        ("chunk_size", [BLOCK_SIZE, CHUNK_SIZE_MAX], [0, BLOCK_SIZE + 1, CHUNK_SIZE_MAX + BLOCK_SIZE]),
        ("copies", [1, 8], [0, 9]),
        ("lease", [10**9], [10**9 - 1]),
        ("survey_every", [1], [0]),
        ("repairs", [1], [0]),
    ],
)
def test_a_setting_is_refused_just_beyond_its_limits(name, allowed, refused) -> None:
    usual = {"chunk_size": MIB, "copies": 2, "lease": 10**10, "survey_every": 10**9, "repairs": 4}
    usual |= {"heartbeat": 10**7, "election_timeout": 10**8}
    for value in (*allowed, *refused):
        wrong = dict(Metadata.check_config(NodeConfig("m", usual | {name: value}, {}, {})))

        assert list(wrong) == [name] * (value in refused)


@pytest.mark.parametrize(
    ("settings", "count"),
    [
        ("copies: 2, balance_rate: 1MiB, lease: 2s, survey_every: 10ms", 0),
        ("copies: 3", 0),
        ("copies: 3, balance_rate: 0B", 0),
        ("copies: 4", 1),
        ("lease: 1999999999ns", 1),
        ("survey_every: 9999999ns", 1),
    ],
)
def test_only_settings_that_miss_their_effect_get_a_warning(tmp_path, settings, count) -> None:
    text = (
        "name: files\nnodes:\n  store: {kind: files.server, replicas: 3}\n"
        f"  metadata: {{kind: files.metadata, links: {{servers: store}}, settings: {{{settings}}}}}\n"
    )

    assert len(list(without_effect(read(text, tmp_path / "files.yaml")))) == count


@pytest.mark.parametrize(
    ("count", "text"), [(1, "1 chunk has"), (999, "999 chunks have"), (1_000, "at least 1000 chunks have")]
)
def test_warnings_count_chunks_and_say_when_the_count_may_be_cut_off(count, text) -> None:
    servers = (ServerHealth("a", "up"), ServerHealth("b", "incomplete"))

    assert Health(servers, 0, count, 2).warnings() == {"copies_missing": f"{text} fewer than 2 copies"}
    assert Health(servers, count, 0, 2).warnings()["data_out_of_reach"].startswith(f"{text} no copy that can be read")


def test_warnings_name_a_few_servers_with_their_reasons_and_count_only_linked_ones_for_puts() -> None:
    lost = (ServerHealth("a", "away"), ServerHealth("b", "lost", "it ended", is_linked=False))
    checking = tuple(ServerHealth(name, "checking") for name in "cdefg")

    assert Health(lost, 0, 0, 2).warnings() == {
        "servers_lost": "out of service: a (no answer yet), b (it ended)",
        "too_few_servers": "nothing can be put: 2 copies need as many file servers, and there are 1; "
        "add some, or lower `copies`",
    }
    unchecked = [Health(checking[:count], 0, 0, 2).warnings()["servers_unchecked"] for count in (4, 5)]
    assert [text.partition(": ")[2] for text in unchecked] == ["c, d, e, f", "c, d, e, f, 1 more"]


def test_a_put_without_room_is_told_the_state_of_each_server() -> None:
    machine = Machine()
    machine.servers(*"abcdefghij", room=9)
    machine.all(op.Lost("s9"), op.Drain("s9"), session=0)

    def refusal() -> str:
        with pytest.raises(NoRoom) as raised:
            machine.do(op.Begin((100,)))
        return str(raised.value).partition("; ")[2]

    free = ", ".join(f"s{number} 9" for number in range(8))
    assert refusal() == f"free: {free}, and 1 more; lost: s9"
    machine.do(op.Drain("s8"))
    assert refusal() == f"free: {free}; lost: s9; leaving: s8"


def with_file(zones: str = "abcd") -> Machine:
    """Return four servers, of which `s0` and `s1` have a file."""
    machine = Machine()
    machine.servers(*zones)
    inode = machine.put("/a").inode
    machine.do(op.Relocate(inode, 0, machine.ask(op.GetContent("/a")).chunks[0].servers, ("s0", "s1")), 0)
    return machine


def health(out_of_reach: int = 0, count: int = 4, **servers: tuple[Any, ...]) -> Health:
    names = [f"s{number}" for number in range(count)]
    return Health(tuple(ServerHealth(name, *servers.get(name, ("up",))) for name in names), out_of_reach, 0, 2)


LOST = ("lost", "it ended")
LACKING = ("incomplete", "", 1)
TOO_FEW = "each file has 2 copies, and without s0, s3 the usable file servers are 1: "


@pytest.mark.parametrize(
    ("known", "going", "coming", "word", "text"),
    [
        (health(s0=LOST, s1=LOST), ["s2", "s3"], [], "yes", ""),
        (
            health(count=3, s1=("up", "", 0, False)),
            ["s2"],
            [],
            "yes",
            "nothing can be put on fewer than 2 file servers",
        ),
        (health(count=3, s1=("up", "", 0, False)), ["s2"], ["new"], "yes", ""),
        (health(s2=LOST), ["s0", "s3"], [], "no", f"{TOO_FEW}start or undrain s2"),
        (
            health(count=2),
            ["s0", "s3"],
            [],
            "no",
            f"{TOO_FEW}keep more, or lower `copies` first, by an `up` of its own",
        ),
        (health(s2=LOST), ["s0", "s3"], ["new"], "yes", ""),
        (health(1, s0=LACKING), ["s0"], [], "no", "s0 lacks chunks that no server has: remove the files that"),
        (health(0, s0=LACKING), ["s0"], [], "yes", ""),
        (health(1, s1=LACKING), ["s0"], [], "yes", ""),
        (health(1, s0=LACKING, s3=LOST), ["s0"], [], "yes", ""),
    ],
)
def test_servers_may_go_if_they_are_empty_or_others_can_take_all_their_chunks(known, going, coming, word, text):
    verdict = may_go(with_file().namespace, known, going, coming)

    assert (verdict.word, verdict.text[: len(text) or None]) == (word, text)


def test_a_leaving_server_takes_no_chunks_of_another_and_a_forgotten_one_has_no_zone() -> None:
    machine = with_file("aaab")
    assert may_go(machine.namespace, health(count=3), ["s0"], []).text == ""
    assert may_go(machine.namespace, health(), ["s0", "s3"], []).text.endswith("lie in the same zone")

    machine.do(op.Drain("s2"))

    assert may_go(machine.namespace, health(), ["s0", "s3"], []).text == f"{TOO_FEW}start or undrain s2"


def test_only_its_own_present_chunks_keep_a_leaving_server_when_others_are_lost() -> None:
    machine = with_file()
    machine.all(op.Drain("s0"), op.Drain("s2"))
    known = health(s0=LOST, s1=LOST)
    assert [let_go(machine.namespace, known, [name])[0].word for name in ("s0", "s2")] == ["no", "yes"]

    machine.do(op.Remove("/a"))

    assert let_go(machine.namespace, known, ["s0"])[0].word == "yes"


def test_a_welcome_waits_for_each_server_that_takes_no_files_and_says_why() -> None:
    machine = with_file()
    machine.all(op.Lost("s1"), op.Drain("s2"), session=0)

    verdict, changes = welcome(machine.namespace, health(s1=LOST), ["s0", "s1", "s2", "new"])

    assert verdict.text == "s1 takes no files yet (it ended), s2 takes no files yet, new takes no files yet"
    assert (verdict.word, changes) == ("wait", [op.Drain("s2", is_leaving=False)])
