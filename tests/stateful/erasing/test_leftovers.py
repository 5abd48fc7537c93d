"""A purge claims no success while a copy, a message or a recording has an entity. Without real processes."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.stateful.erasing.customers import Customer, GetAddress, Leave, Pass, Post, Register
from tests.stateful.erasing.test_places import KEY, VALUE, files_with
from zactor import PurgeIncomplete, UserError
from zactor.recording import removal

ADDRESS = f"people:{KEY}"


def with_customer(stage, copies: int = 1) -> None:
    stage.add("post", Post)
    stage.add("people", Customer, shards=1, copies=copies)
    stage.ask(ADDRESS, Register(address=VALUE))
    stage.run(0.1)


def test_a_copy_that_is_away_is_named_and_purges_when_it_returns(simulated):
    with_customer(simulated, copies=3)
    away = next(name for name in ("people/0", "people/1") if name != simulated.leader(ADDRESS))
    simulated.kill(away, stay=True)

    with pytest.raises(PurgeIncomplete, match=f"{away} is away"):
        simulated.erase(ADDRESS, purge=True, timeout_s=1)

    assert {file.startswith(away) for file in files_with(simulated, VALUE)} == {True}
    simulated.start(away)
    simulated.until(lambda: len(simulated.logged("recordings_purged")) == 3 and not files_with(simulated, VALUE), 10)


def test_a_told_message_is_named_and_not_lost(simulated):
    with_customer(simulated)
    simulated.kill("post", stay=True)
    simulated.ask(ADDRESS, Leave(tells="post"))

    with pytest.raises(PurgeIncomplete, match="may still hold 1 of the messages"):
        simulated.erase(ADDRESS, purge=True)

    assert files_with(simulated, VALUE)
    simulated.start("post")
    simulated.erase(ADDRESS, purge=True)
    assert files_with(simulated, VALUE) == []


def test_a_purge_drops_the_parked_messages_for_its_entities_and_no_others(simulated):
    with_customer(simulated)
    for address, text in ((ADDRESS, f"{VALUE}!"), ("people:bob", "Elm Street!")):
        simulated.ask("post", Pass(to=address, address=text))
    simulated.until(lambda: len(simulated.logged("message_set_aside")) == 2, 5)

    simulated.erase(ADDRESS, purge=True)

    assert files_with(simulated, VALUE) == []
    assert files_with(simulated, "Elm Street!")


def test_nothing_is_erased_if_a_later_address_is_wrong(simulated):
    with_customer(simulated)

    for wrong in ("people", "post:ada", "nobody:ada"):
        with pytest.raises(UserError):
            simulated.erase(ADDRESS, wrong)

    assert simulated.ask(ADDRESS, GetAddress()) == VALUE


def test_the_closed_recordings_of_all_nodes_go_from_all_runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    going = {"old/shared.1.rec": b"", "old/post.1.rec": b"", "new/people.1.1.rec": b"", "old/x.1.rec": b"?" * 999}
    staying = {"new/people.1.2.rec": b"", "old/shared.jsonl": b""}
    for name, content in (going | staying).items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_bytes(content)
    monkeypatch.setattr(removal, "is_being_written", lambda path: path.name == "people.1.2.rec")

    assert removal.remove_recordings(tmp_path) == []

    assert {path.relative_to(tmp_path).as_posix() for path in tmp_path.glob("*/*")} == staying.keys()


def test_the_told_message_of_another_entity_does_not_hold_up_a_purge(simulated):
    with_customer(simulated)
    simulated.kill("post", stay=True)
    simulated.ask("people:bob", Leave(tells="post"))

    assert simulated.erase(ADDRESS, purge=True).remaining == ()
