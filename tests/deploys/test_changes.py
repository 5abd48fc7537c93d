"""The difference between the topology that runs and the one that is wanted."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from tests.launchers.story import instance, topology
from zactor.deploys.rollout.changes import VALUE_LENGTH_MAX, check_moves, differences, renumbered
from zactor.errors import UserError
from zactor.message import CLIENT_NUMBER
from zactor.topology.model import Host, Instance, NodeSpec, Process, Restart, Topology


def changed(name: str = "a", **fields: Any) -> Instance:
    return msgspec.structs.replace(instance(name), **fields)


def said(before: Topology, after: Topology, **idle: str) -> list[str]:
    return [str(change) for change in differences(before, after, idle)]


def test_topologies_that_say_the_same_differ_in_nothing_whatever_their_order() -> None:
    a, b = instance("a"), instance("b", greeter=("a",))

    assert said(topology(a, b), topology(b, a)) == []


def test_nodes_that_come_and_go_are_said() -> None:
    assert said(topology(instance("a"), instance("b")), topology(instance("b"), instance("c"))) == ["- a", "+ c"]


@pytest.mark.parametrize(
    ("before", "after", "text"),
    [
        ({"kind": "hello.caller"}, {}, "kind hello.caller -> hello.greeter"),
        ({"settings": {"salutation": "Hi"}}, {}, "settings.salutation 'Hi' -> default"),
        ({"settings": {"size": 1}}, {"settings": {"size": "1KiB"}}, "settings.size 1 -> '1KiB'"),
        ({}, {"settings": {"salutation": None}}, "settings.salutation default -> None"),
        ({"links": {"to": ("b",)}}, {"links": {"to": ("b", "c")}}, "links.to b -> b, c"),
        ({}, {"links": {"to": ("b",)}}, "links.to nobody -> b"),
        (
            {"restart": None},
            {"restart": Restart(when="never")},
            "restart default -> never 100ms..10s 5 in 1m",
        ),
        ({"record": "full"}, {}, "record full -> ring"),
        ({}, {"mailbox": 10}, "mailbox default -> 10"),
        ({"overflow": {"b": "drop"}}, {"overflow": {"b": "fail"}}, "overflow of b drop -> fail"),
        ({"overflow": {"b": "drop"}}, {}, "overflow of b drop -> default"),
    ],
)
def test_each_difference_of_a_node_is_said(before: dict[str, Any], after: dict[str, Any], text: str) -> None:
    assert said(topology(changed(**before)), topology(changed(**after))) == [f"~ a: {text}"]


def test_a_kind_in_a_file_is_another_one_in_another_folder_and_a_packaged_kind_is_not() -> None:
    here, there = (changed(kind="./x.py:X", folder=folder) for folder in ("/here", "/there"))

    assert said(topology(here), topology(there)) == ["~ a: kind ./x.py:X in /here -> /there"]
    assert said(topology(changed(folder="/here")), topology(changed(folder="/there"))) == []


def test_another_place_or_transport_of_a_process_is_a_difference_of_its_nodes() -> None:
    alone = topology(instance("a"), instance("b"))
    together = topology((instance("b"), instance("a")))
    over_tcp = msgspec.structs.replace(alone, processes=tuple(_over_tcp(process) for process in alone.processes))

    assert said(alone, together) == ["~ a: process a -> b"]
    assert said(alone, over_tcp) == ["~ a: transport ipc -> tcp", "~ b: transport ipc -> tcp"]


def _over_tcp(process: Process) -> Process:
    return msgspec.structs.replace(process, transport="tcp")


def test_the_time_after_which_silence_is_loss_is_that_of_all() -> None:
    a = instance("a")

    assert said(topology(a), topology(a, peer_timeout_ns=10**9)) == ["~ a: peer_timeout 5s -> 1s"]


def test_a_node_that_does_not_run_is_started_unless_it_is_restarted_anyway() -> None:
    a, b = instance("a"), instance("b")

    assert said(topology(a, b), topology(a, b), b="it was stopped") == ["+ b: starts again (it was stopped)"]
    assert said(topology(a), topology(changed(kind="hello.caller")), a="stopped") == [
        "~ a: kind hello.greeter -> hello.caller"
    ]


def test_a_long_value_is_cut() -> None:
    (line,) = said(topology(instance("a")), topology(changed(settings={"text": "x" * 1000})))

    assert line == f"~ a: settings.text default -> '{'x' * (VALUE_LENGTH_MAX - 4)}..."


def test_processes_keep_their_numbers_and_new_ones_get_numbers_that_nobody_had() -> None:
    wanted = topology(instance("new"), instance("b"), instance("newer"))

    numbered = renumbered(wanted, {"a": 1, "b": 2, "gone": 4})

    assert {process.name: process.number for process in numbered.processes} == {"new": 3, "b": 2, "newer": 5}


def test_when_all_numbers_were_given_the_mend_is_said() -> None:
    given = {f"p{number}": number for number in range(1, CLIENT_NUMBER)}

    with pytest.raises(
        UserError, match=r"the topology has reached its limit of 1022 processes.* bring the topology down and up"
    ):
        renumbered(topology(instance("a")), given)


@pytest.mark.parametrize(
    ("before", "after", "said_of_b"),
    [
        ("ring", "full", ["~ b: the recording of a ring -> full"]),
        ("full", "ring", ["~ b: the recording of a full -> ring"]),
        ("ring", "off", []),
    ],
)
def test_what_changes_the_recording_of_a_process_restarts_all_of_it(
    before: str, after: str, said_of_b: list[str]
) -> None:
    def together(record: str) -> Topology:
        return topology((changed("a", record=record), instance("b")))

    assert said(together(before), together(after)) == [f"~ a: record {before} -> {after}", *said_of_b]


# --- hosts
HOSTS = {"a": Host("10.0.0.1"), "b": Host("10.0.0.2", folder="/b")}


def on(host: str, **hosts: Host) -> Topology:
    """A node `n` on a host, among others of which some are different."""
    whole = topology(instance("n"), hosts=HOSTS | hosts)
    return msgspec.structs.replace(whole, processes=(msgspec.structs.replace(whole.processes[0], host=host),))


def test_where_a_node_is_new_its_host_is_said() -> None:
    assert said(topology(hosts=HOSTS), on("b")) == ["+ n: on b"]


def test_who_gets_another_host_is_restarted_as_who_is_reached_or_run_otherwise_there() -> None:
    assert said(on("a"), on("b")) == ["~ n: host a -> b"]
    assert said(on("a"), on("a", a=Host("10.0.0.9"))) == ["~ n: address of host a 10.0.0.1 -> 10.0.0.9"]
    assert said(on("a"), on("a", a=Host("10.0.0.1", python="/p"))) == ["~ n: python of host a default -> /p"]
    assert said(on("a"), on("a", a=Host("10.0.0.1", ssh="me@a", zone="z"), b=Host("10.0.0.7"))) == []


def test_a_node_leaves_its_host_only_if_it_keeps_nothing_there() -> None:
    check_moves(on("a"), on("b"), [])

    with pytest.raises(
        UserError, match=r"would stay behind: n \(a -> b\)\. Leave the node where it is, or first stop the topology t"
    ):
        check_moves(on("a"), on("b"), ["n"])
    with pytest.raises(UserError, match=r"would stay behind: n \(a -> a\)"):  # to another folder there
        check_moves(on("a"), on("a", a=Host("10.0.0.1", folder="/x")), ["n"])


def test_a_host_may_get_another_name_or_another_address() -> None:
    check_moves(on("a"), on("c", c=Host("10.0.0.1")), ["n"])
    check_moves(on("a"), on("a", a=Host("10.0.0.9")), ["n"])


def test_what_runs_gets_no_hosts_and_loses_none() -> None:
    with pytest.raises(UserError, match="t runs without hosts; to change that, first run"):
        check_moves(topology(instance("n")), on("a"), [])
    with pytest.raises(UserError, match="t runs on hosts; to change that, first run"):
        check_moves(on("a"), topology(instance("n")), [])


def test_secrets_and_variables_change_without_their_values() -> None:
    def with_secret(value: str) -> Topology:
        whole = topology(changed(settings={"db": {"password": value}}))
        process = msgspec.structs.replace(whole.processes[0], environment={"TOKEN": value, value.upper(): "1"})
        node = NodeSpec("a", "hello.greeter", None, {}, {}, None, secrets=("db",))
        return msgspec.structs.replace(whole, nodes={"a": node}, processes=(process,))

    assert said(with_secret("old"), with_secret("new")) == [
        "~ a: env.NEW is set",
        "~ a: env.OLD is unset",
        "~ a: env.TOKEN changes",
        "~ a: settings.db changes",
    ]


def test_another_stop_timeout_restarts_a_node() -> None:
    assert said(topology(changed()), topology(changed(stop_within_ns=10**9))) == ["~ a: stop_timeout 10s -> 1s"]


def test_a_link_follows_only_if_the_code_that_runs_lets_it() -> None:
    def linked(*names: str, **fields: Any) -> Topology:
        return topology(changed(links={"to": names}, overflow=dict.fromkeys(names, "drop"), **fields))

    assert said(linked("b/0", follows=("to",)), linked("b/1", follows=("to",))) == [
        "= a: links.to gets b/1 and loses b/0"
    ]
    assert said(linked("b/0"), linked("b/1", follows=("to",))) == ["~ a: links.to b/0 -> b/1"]
    assert said(linked("b/0"), linked("b/0", follows=("to",))) == ["~ a: its process loads the new code of a"]
