"""What `ps` makes of what the processes say of themselves and of each other."""

from __future__ import annotations

import asyncio
import os
import sys
from pathlib import Path
from typing import Any, cast

import msgspec
import pytest

from zactor.cli.client import TopologyClient
from zactor.cli.commands import ps
from zactor.errors import AskTimeout, Failure
from zactor.live.home.folders import Home
from zactor.live.world import Book, BookEntry

BOOKS = {"sent": 1, "received": 1, "handled": 2, "queued": 0, "outbox": 0}

GONE_PID = 1 << 30


class Answers:
    """Stands for a client: each process gives an answer, or raises it."""

    def __init__(self, stopped: dict[str, str] | None = None, **answers: dict[str, Any] | Failure) -> None:
        self.answers = answers
        processes = {name: BookEntry(1, 1, f"ipc://{name}", None, os.getpid()) for name in answers}
        self.book = Book(1, "r", {name: name for name in answers}, processes, stopped or {})
        self.home = Home(Path("/nowhere"), "t")

    async def inspect(self, process: str, _timeout_s: float) -> dict[str, Any]:
        answer = self.answers[process]
        if isinstance(answer, Failure):
            raise answer
        return answer


def process(name: str, **about: Any) -> dict[str, Any]:
    """What a process with one node of its name says of itself."""
    actor = {"name": name, "state": "ready", "mailbox": 0, "handled": 2, "restarts": 0}
    actor |= {"waits_for": None, "last_error": None}
    return {"books": BOOKS, "dead_letters": {}, "peers": [], "actors": [actor], "late_ms": 0.3} | about


def said(client: Answers, capsys: pytest.CaptureFixture[str], *, as_json: bool = False) -> list[str]:
    asyncio.run(ps._ps(cast("TopologyClient", client), None, as_json))
    return capsys.readouterr().out.splitlines()


def row(client: Answers, capsys: pytest.CaptureFixture[str]) -> dict[str, Any]:
    """The first node."""
    return msgspec.json.decode(said(client, capsys, as_json=True)[0], type=dict[str, Any])


def test_a_process_whose_loop_is_late_is_busy_and_its_node_has_its_own_state(
    capsys: pytest.CaptureFixture[str],
) -> None:
    client = Answers(a=process("a", late_ms=340.5), b=process("b", late_ms=99.0))

    assert [line.split()[:2] for line in said(client, capsys)[1:3]] == [["a", "busy"], ["b", "ready"]]
    assert (row(client, capsys)["state"], row(client, capsys)["late_ms"]) == ("ready", 340.5)


def test_a_process_that_lives_and_does_not_answer_is_hung_for_as_long_as_its_peers_say(
    capsys: pytest.CaptureFixture[str],
) -> None:
    b = process("b", peers=[{"process": "a", "silent_ms": 5300.0}])
    c = process("c", peers=[{"process": "a", "silent_ms": 4200.0}, {"process": "b", "silent_ms": 12.0}])
    client = Answers(a=AskTimeout("no answer"), b=b, c=c)

    assert said(client, capsys)[1].endswith("no answer for 1 s, silent for 4.2 s")
    assert (row(client, capsys)["state"], row(client, capsys)["silent_ms"]) == ("hung", 4200.0)


@pytest.mark.parametrize(("step", "state"), [(0, "hung"), (1, "no answer")])
def test_a_process_that_still_sends_to_a_peer_is_not_hung(
    step: int, state: str, capsys: pytest.CaptureFixture[str]
) -> None:
    class Counting(Answers):
        received = 5

        async def inspect(self, name: str, timeout_s: float) -> dict[str, Any]:
            self.received += step
            peers = [{"process": "a", "lanes": {"mail": {"received": self.received}}}]
            return await super().inspect(name, timeout_s) | {"peers": peers}

    assert row(Counting(a=AskTimeout("no answer"), b=process("b")), capsys)["state"] == state


@pytest.mark.parametrize("problem", [AskTimeout("no answer in time"), Failure("it has just gone")])
def test_a_process_that_is_not_there_is_not_hung(problem: Failure, capsys: pytest.CaptureFixture[str]) -> None:
    client = Answers(a=problem)
    client.book.processes["a"] = BookEntry(1, 1, "ipc://a", None, GONE_PID)

    assert (row(client, capsys)["state"], row(client, capsys)["last_error"]) == ("no answer", str(problem))


def test_a_node_that_was_stopped_says_why_whether_its_process_goes_on_or_not(
    capsys: pytest.CaptureFixture[str],
) -> None:
    client = Answers({"a": "enough"}, a=process("other"))
    assert (row(client, capsys)["state"], row(client, capsys)["last_error"]) == ("stopped", "enough")

    client.book.processes["a"] = BookEntry(1, 1, None, "enough")
    assert (row(client, capsys)["state"], row(client, capsys)["last_error"]) == ("stopped", "enough")


def test_what_was_lost_with_a_process_is_summed_over_those_that_it_was_lost_for(
    capsys: pytest.CaptureFixture[str],
) -> None:
    client = Answers(a=process("a", lost={"store/1": 5}), b=process("b", lost={"store/1": 7, "a": 1}), c=process("c"))
    client.book.processes["a"] = BookEntry(1, 2, "ipc://a")
    client.book.errors["a"] = "killed by SIGKILL"

    assert said(client, capsys)[-3:] == [
        "messages: 3 sent, 6 handled, 0 waiting; dead letters: none",
        "up to 1 message was lost when a died",
        "up to 12 messages were lost when a connection to store/1 ended",
    ]


@pytest.mark.parametrize(("incarnation", "errors"), [(1, {}), (1, {"a": "a handler has raised"}), (2, {})])
def test_a_process_has_died_only_if_the_launcher_has_seen_it_fail(
    incarnation: int, errors: dict[str, str], capsys: pytest.CaptureFixture[str]
) -> None:
    client = Answers(a=process("a"), b=process("b", lost={"a": 2}))
    client.book.processes["a"] = BookEntry(1, incarnation, "ipc://a")
    client.book.errors.update(errors)

    assert said(client, capsys)[-1] == "up to 2 messages were lost when a connection to a ended"


def test_versions_of_zactor_are_named_while_there_are_several(capsys: pytest.CaptureFixture[str]) -> None:
    client = Answers(a=process("a", version="1.0"), b=process("b", version="1.1"), c=process("c", version="1.0"))

    assert said(client, capsys)[-1] == "several versions of zactor: 1.0 in a, c; 1.1 in b"
    assert "versions" not in said(Answers(a=process("a", version="1.0"), b=process("b")), capsys)[-1]


def test_asks_that_were_taken_back_are_no_dead_letters(capsys: pytest.CaptureFixture[str]) -> None:
    assert said(Answers(a=process("a", dead_letters={"taken back": 3})), capsys)[-1].endswith("dead letters: none")


def test_on_a_terminal_a_hung_node_is_first_and_red(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    client = Answers(a=process("a"), b=AskTimeout("no answer"))
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    monkeypatch.setenv("COLUMNS", "80")

    monkeypatch.setenv("NO_COLOR", "")
    assert said(client, capsys)[1].split()[:2] == ["b", "\x1b[31mhung\x1b[0m"]
    monkeypatch.setenv("NO_COLOR", "1")
    assert said(client, capsys)[1].split()[:2] == ["b", "hung"]


def test_the_warnings_of_a_node_stand_below_the_table(capsys: pytest.CaptureFixture[str]) -> None:
    about = process("a")
    about["actors"][0]["warnings"] = {"data_out_of_reach": "3 files have no copy"}

    assert said(Answers(a=about), capsys)[-1] == "a: WARNING data_out_of_reach: 3 files have no copy"


def test_what_was_on_its_way_to_entities_is_said_to_be_sent_again(capsys: pytest.CaptureFixture[str]) -> None:
    client = Answers(a=process("a", lost={"carts/1": 5}))
    client.book.sharded["carts"] = True

    assert said(client, capsys)[-1].endswith("carts/1 ended; those for entities and copies are sent again")
