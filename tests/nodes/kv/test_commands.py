"""The commands of `zactor kv` show exactly what the store has, and say what went wrong. In virtual time."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

import pytest

from nodes.kv import export
from nodes.kv import operations as op
from nodes.kv.locks import Election
from tests.nodes.kv.terminal import Shown, Terminal
from zactor.errors import AskTimeout, ConnectionLost
from zactor.replication.messages import EndSession, Query, Submit, Unavailable
from zactor.testing.stage import Stage

pytestmark = pytest.mark.costly


@pytest.fixture
def terminal(virtual: Stage, monkeypatch: pytest.MonkeyPatch) -> Terminal:
    return Terminal(virtual, monkeypatch)


def objects(shown: Shown) -> list[Any]:
    return [json.loads(line) for line in shown.out.splitlines()]


def test_get_gives_a_text_one_newline_and_any_other_value_unchanged(terminal: Terminal, tmp_path: Path) -> None:
    for value, flags, is_tty, shown in (
        (b"word", "", False, "word\n"),
        (b"line\n", "", False, "line\n"),
        (b"word", "-o -", True, "word"),
        (b"\xff", "", False, "\udcff"),
        (b"\xff", "", True, "\\xff\n"),
        (b"\0", "", False, "\0"),
        (b"\xffword", f"-o {tmp_path}/value", False, ""),
    ):
        terminal.put(b"a", value)
        assert terminal.run(f"get a {flags}", is_tty=is_tty) == Shown(shown)
    assert (tmp_path / "value").read_bytes() == b"\xffword"


def test_json_has_each_field_of_an_item_and_base64_only_for_bytes_that_are_no_text(terminal: Terminal) -> None:
    lease = terminal.do(lambda kv: kv.grant(60))
    created = terminal.put(b"\xff")
    modified = terminal.put(b"\xff", b"word", lease)
    terminal.put(b"a", lease=lease)
    numbers = {"created": created, "modified": modified, "version": 2, "lease": lease}

    for command in ("get \udcff", "range \udcff", f"watch \udcff --start {modified} --count 1"):
        assert objects(terminal.run(f"{command} --json")) == [
            {"key": "\\xff", "value": "word", **numbers, "key_base64": "/w=="}
        ]
    terminal.stage.run(1.5)
    assert terminal.run(f"lease show {lease}") == Shown(f"lease {lease}, of 60 s, ends in 58.5 s\n  a\n  \\xff\n")
    (shown,) = objects(terminal.run(f"lease show {lease} --json"))
    assert round(shown.pop("left_ns") / 1e9, 1) == 58.5
    assert shown == {"lease": lease, "ttl_ns": 60 * 10**9, "keys": ["a", "\\xff"], "keys_base64": ["YQ==", "/w=="]}


def test_reads_ask_at_the_level_of_their_flags(terminal: Terminal) -> None:
    for line in ("get a", "get a --read bounded --bound 3s", "range --read eventual", "range --count --read session"):
        terminal.run(line)

    asked = terminal.connection.asked[1::2]  # the first query of a client only learns the store's origin
    assert [each.level for each in asked] == ["linearizable", "bounded", "eventual", "session"]
    assert asked[1].bound_ns == 3 * 10**9


def test_put_reads_no_more_than_a_value_may_have(terminal: Terminal, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(op, "VALUE_SIZE_MAX", 3)
    refusal = "a value has at most 3B (3 bytes), this one has {}: split it, or keep it in a file system"

    assert terminal.run("put a -", b"123").code == 0
    assert isinstance(terminal.connection.asked[-1], EndSession)
    assert terminal.run("put a -", b"1234") == Shown("", 1, refusal.format("more"))
    assert terminal.run("put a 1234") == Shown("", 1, refusal.format("4 bytes"))
    assert terminal.values() == {b"a": b"123"}


def test_range_and_delete_take_the_same_keys_over_many_pages(
    terminal: Terminal, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(op, "DELETE_KEYS_MAX", 2)
    monkeypatch.setattr(op, "PAGE_SIZE", 1)
    for key in b"a a1 a2 b b1 c d e".split():
        terminal.put(key)

    for words, keys in (("a --prefix", "a a1 a2"), ("b c", "b b1")):
        assert terminal.run(f"range {words} --keys-only").out.split() == keys.split()
        assert terminal.run(f"range {words} --count") == Shown(f"{len(keys.split())}\n")
        assert terminal.run(f"delete {words}") == Shown(f"{len(keys.split())} deleted\n")
    assert terminal.run("range --limit 2 --keys-only") == Shown("c\nd\n")
    for words, meant in (("d ''", "END stands for all keys from d on"), ("'' d", "KEY stands for all keys before d")):
        assert terminal.run(f"delete {words}") == Shown("", 2, f"an empty {meant}; add --yes to delete them")
    assert terminal.run("delete d") == Shown("1 deleted\n")
    assert list(terminal.values()) == [b"c", b"e"]
    assert terminal.run("delete d") == Shown("0 deleted\n", 1)
    assert terminal.run("delete '' --prefix --yes") == Shown("2 deleted\n")


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("put '' 1", "the key must have at least one character"),
        ("get a --read fresh", "--read must be one of linearizable, bounded, session, eventual; found 'fresh'"),
        ("delete '' --prefix", "an empty prefix or range stands for all keys; add --yes to delete them"),
        (
            "elect chief me --follow",
            "cannot run for leader with --follow, which only watches the election; leave out --follow",
        ),
        (
            "load --for 1ms --reads 0.9 --swaps 0.2",
            (
                "--reads 0.9 and --swaps 0.2 add up to more than 1; each is a fraction of all requests, "
                "so their sum must be at most 1"
            ),
        ),
    ],
)
def test_wrong_words_are_refused_before_any_request(terminal: Terminal, line: str, error: str) -> None:
    assert (terminal.run(line), terminal.connection.asked) == (Shown("", 2, error), [])


def test_a_transaction_shows_a_missing_key_and_a_watch_shows_deletions(terminal: Terminal) -> None:
    first = terminal.put(b"a", b"1")
    terminal.put(b"b", b"2")

    done = terminal.run("txn --then 'get c' --then 'get a' --then 'delete a c'")
    second = int(done.out.split()[2])

    assert done == Shown(f"done, revision {second}\n  not found\n  a  1\n  2 deleted\n")
    assert terminal.run("watch a b --start 1 --count 2") == Shown(f"{first}  put  a  1\n{second}  delete  a\n")
    failed = terminal.run("txn --if 'a version > 0' --then 'put c then' --else 'put c else'")
    assert (failed.out.partition(",")[0], failed.code) == ("a condition failed", 1)
    assert terminal.run("range") == Shown("c  else\n")


def test_only_a_command_with_a_timeout_gives_up_while_the_store_is_silent(terminal: Terminal) -> None:
    terminal.after(12, lambda: terminal.kv.put(b"a", b"late"))
    terminal.connection.delay_s = 11.0
    assert terminal.run("lease ls") == Shown("")
    assert terminal.run("watch a --start 1 --count 1", ctrl_c_s=2).code == 130

    terminal.connection.delay_s = 3.0
    shown = terminal.run("get a --timeout 1s")

    assert (shown.code, shown.error.split(": ")[:2]) == (124, ["AskTimeout", "no answer came for 1 s"])


def test_elect_shows_the_leader_once_or_follows_it(terminal: Terminal) -> None:
    election = Election(b"chief", terminal.do(lambda kv: kv.hold(60)))
    terminal.do(lambda _kv: election.campaign(b"\xff"))
    token = election.token
    shown = terminal.run("elect chief --json")
    assert (objects(shown), shown.code) == ([{"leader": "\\xff", "token": token, "leader_base64": "/w=="}], 0)

    terminal.after(1, lambda: election.proclaim(b"ann"))
    terminal.after(2, election.resign)

    assert terminal.run("elect chief -f", ctrl_c_s=3) == Shown(
        f"\\xff  token {token}\nann  token {token}\nno leader\n", 130
    )
    assert terminal.run("elect chief --json") == Shown('{"leader":null,"token":null}\n', 1)


def test_all_leases_are_listed_over_many_pages(terminal: Terminal, monkeypatch: pytest.MonkeyPatch) -> None:
    leases = [terminal.do(lambda kv: kv.grant(60)) for _ in range(3)]
    get_leases = op.GetLeases
    monkeypatch.setattr(op, "GetLeases", lambda after: get_leases(after, 2))

    assert objects(terminal.run("lease ls --json")) == [{"lease": lease} for lease in leases]
    assert terminal.run("lease ls").out.split() == list(map(str, leases))


def test_status_shows_each_replica_and_says_why_no_leader_answers(
    virtual: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    terminal = Terminal(virtual, monkeypatch, count=2)
    terminal.put(b"a", bytes(2047))
    virtual.run(0.5)
    revision, digest = terminal.store.revision, f"{terminal.store.digest():016x}"
    fields = {"revision": revision, "keys": 1, "size": 2048, "leases": 0, "watch_from": 1, "digest": digest}
    shown = terminal.run("status --json")
    assert (objects(shown), shown.code) == ([{"replica": each, "node": each, **fields} for each in ("kv/0", "kv/1")], 0)

    def without_leader(failure: Any) -> None:
        terminal.connection.fault = lambda node, query: (
            failure if node == "kv/1" else None if query.level == "eventual" else Unavailable("no majority")
        )

    without_leader(AskTimeout("late"))
    shown = terminal.run("status")
    assert [line.split() for line in shown.out.splitlines()[1:]] == [
        ["kv/0", str(revision), "1", "2KiB", "0", "1", digest],
        ["kv/1", "AskTimeout:", "late"],
    ]
    assert shown[1:] == (1, "no leader has answered, so these keys may be old: no answer came from kv/1")

    without_leader(ConnectionLost("down", "unsent"))
    shown = terminal.run("status --json")
    assert [each.get("error") for each in objects(shown)] == [None, "ConnectionLost: down"]
    assert (shown.code, shown.error.partition(",")[0]) == (1, "the store has no leader")

    terminal.fail(ConnectionLost("down"), Query)
    assert terminal.run("status")[1:] == (1, "")


def test_a_store_is_saved_to_a_pipe_and_restored_from_one_above_its_revisions(terminal: Terminal) -> None:
    terminal.put(b"held", lease=terminal.do(lambda kv: kv.grant(60)))
    revision = terminal.put(b"a", b"\xff")
    saved = terminal.run("save -").out.encode()
    assert saved == b"".join(export.written(revision, [op.Item(b"a", b"\xff", 1, 1, 1)]))
    terminal.do(lambda kv: kv.delete(b"", b""))

    assert terminal.run("restore -", b"text").error.startswith("standard input:1: this line is not")
    assert terminal.run("restore -", saved.replace(b'"revision":%d' % revision, b'"revision":%d' % 2**52)).code == 0

    assert terminal.values() == {b"a": b"\xff"}
    assert terminal.do(lambda kv: kv.get(b"a")).created > 2**52


def test_a_saved_file_replaces_the_values_of_a_store_only_with_merge(terminal: Terminal, tmp_path: Path) -> None:
    file = tmp_path / "saved"
    revision = terminal.put(b"a", b"saved")
    assert terminal.run(f"save {file}") == Shown(f"1 keys of revision {revision}; 0 with leases left out\n")
    terminal.put(b"a", b"later")
    terminal.put(b"b", b"later")

    refusal = "the store has 2 keys already; add --merge to write the file's keys into it anyway"
    assert (terminal.run(f"restore {file}"), terminal.values()[b"a"]) == (Shown("", 2, refusal), b"later")
    assert terminal.run(f"restore {file} --merge") == Shown("1 keys\n")
    assert terminal.values() == {b"a": b"saved", b"b": b"later"}
    file.write_text("text")
    assert terminal.run(f"restore {file}").error.startswith(f"{file}:1: this line is not")


def test_load_shows_its_figures_beside_its_history(terminal: Terminal, tmp_path: Path) -> None:
    terminal.connection.delay_s = 0.1
    reads = "load --clients 2 --for 450ms --reads 1 --swaps 0"
    piped = terminal.run(f"{reads} --history -")
    assert (len(objects(piped)), piped.code) == (21, 0)
    for table in (terminal.run(reads).out, piped.error):
        assert re.sub(r"100\.\d\d ms", "100.xx ms", table).splitlines() == [
            "10 operations in 0.5 s: 20 a second",
            "OPERATION         COUNT  P50        P99",
            "reads             10     100.xx ms  100.xx ms",
            "puts              0      -          -",
            "compare-and-sets  0      -          -",
        ]

    (figures,) = objects(terminal.run(f"{reads} --history {tmp_path}/h.jsonl --json"))
    assert len((tmp_path / "h.jsonl").read_text().splitlines()) == 21
    assert figures.pop("reads") == pytest.approx({"count": 10, "p50_ms": 100, "p99_ms": 100}, rel=0.01)
    assert figures.pop("puts") == figures.pop("compare_and_sets") == {"count": 0, "p50_ms": None, "p99_ms": None}
    assert figures.pop("failed") == {}
    assert figures == pytest.approx({"operations": 10, "seconds": 0.5, "per_s": 20, "swapped": 0, "unknown": 0}, 0.01)


def test_a_load_without_answers_runs_to_its_end_and_fails(terminal: Terminal) -> None:
    terminal.connection.fault = lambda _node, message: (
        AskTimeout("late") if isinstance(message, Submit) and b"client-0" in message.bodies[0] else None
    )

    shown = terminal.run("load --clients 1 --for 500ms --reads 0 --swaps 0 --timeout 100ms")

    assert (shown.out.splitlines()[-1], shown.code) == ("failed: 1 AskTimeout; 1 of them may have been done", 1)
