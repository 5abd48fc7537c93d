"""Keys of topics and their patterns; the work of a publisher with many subscribers."""

from __future__ import annotations

import asyncio
import enum
import random
import re
import sys
from types import SimpleNamespace

import pytest

from zactor import Actor, Message, Topic, on
from zactor.clients.subscriptions import AsyncSubscription
from zactor.errors import UserError
from zactor.sim.virtual import Virtual
from zactor.topics import Interest, key_of, matches
from zactor.topology.diagnostics import Diagnostics, Position
from zactor.topology.source import SourceTree
from zactor.topology.subscriptions import read_subscribe

pytestmark = pytest.mark.costly


class Room(str, enum.Enum):  # noqa: UP042 - its text is not its value
    HALL = "hall"


class Floor(enum.Enum):
    FIRST = 1
    RAW = b"raw"


class Loud(str):
    def __str__(self) -> str:
        return "something else"


@pytest.mark.parametrize(
    ("key", "text"), [(Room.HALL, "hall"), (Floor.FIRST, "1"), (Floor.RAW, "raw"), (Loud("a"), "a")]
)
def test_the_text_of_a_key_is_its_value(key, text):
    assert key_of(SimpleNamespace(key=key)) == text


def test_only_star_and_question_mark_are_special():
    chance, hits = random.Random(1), 0
    for _ in range(3000):
        pattern = "".join(chance.choices("a[]!^-\\.#\n*?", k=chance.randrange(6)))
        key = "".join({"*": "[a", "?": "]"}.get(each, each) for each in pattern if chance.random() < 0.9)
        plainly = "".join({"*": ".*", "?": "."}.get(each, re.escape(each)) for each in pattern)
        hits += matches(pattern, key)
        assert matches(pattern, key) == bool(re.fullmatch(plainly, key, re.DOTALL)), (pattern, key)
    assert 1000 < hits < 2900


class Issue(Message[None]):
    key: str
    pages: list[int] = []  # noqa: RUF012


class Extra(Issue):
    pass


class Paper(Actor):
    issues: Topic[Issue]


class Reader(Actor):
    @on
    def read(self, message: Issue) -> None:
        assert not message.pages
        message.pages.append(1)


def calls_for(count: int, *, has_keys: bool) -> int:
    """Return the number of Python's calls in which so many subscribers join, get a message each, and report."""
    virtual = Virtual()
    paper, readers = virtual.add("p").life.add("paper", Paper).cell, virtual.add("q")
    for number in range(count):
        readers.life.add(f"reader/{number}", Reader)
        readers.life.add_topics(
            f"reader/{number}", {"paper": (Interest("", str(number) if has_keys else "*"),)}, {}, {}
        )
    calls = [0]
    sys.setprofile(lambda *_: calls.__setitem__(0, calls[0] + 1))
    try:
        virtual.start()
        virtual.run()
        for number in range(count if has_keys else 1):
            paper.actor.publish(paper.actor.issues, Issue(key=str(number)))
        virtual.run()
    finally:
        sys.setprofile(None)
    assert (readers.handled, readers.life.has_failed) == (count, False)
    return calls[0]


@pytest.mark.parametrize("has_keys", [False, True])
def test_the_work_of_a_publisher_grows_with_its_subscribers_and_no_faster(has_keys):
    assert calls_for(400, has_keys=has_keys) < 4.4 * calls_for(100, has_keys=has_keys)


def test_the_refusal_of_a_subclass_says_what_to_write():
    virtual = Virtual()
    paper = virtual.add("p").life.add("paper", Paper).cell
    virtual.start()

    with pytest.raises(TypeError, match=r"write Topic\[Issue \| Extra\]"):
        paper.actor.publish(paper.actor.issues, Extra(key=""))


def test_wildcards_of_mqtt_are_refused():
    def subscribed(pattern):
        report = Diagnostics("t.yaml", "")
        read_subscribe(SourceTree({"paper": SourceTree(pattern, Position(1, 1))}, Position(1, 1)), "subscribe", report)
        report.raise_if_any()

    for pattern in ("c++", "irc/#general", "room/*", "+49123"):
        subscribed(pattern)
    for pattern, meant in {"room/#": "room/*", "+/speed": "*/speed", "room.+.#": "room.*.*", "#": "*"}.items():
        with pytest.raises(UserError, match=re.escape(f"write {meant!r}")):
            subscribed(pattern)


def test_the_subscription_of_a_program_follows_replicas():
    async def heard() -> list[list[str]]:
        virtual = Virtual()
        papers = [virtual.add(f"p{number}").life.add(f"paper/{number}", Paper).cell for number in range(3)]
        subscription = AsyncSubscription(["paper/0"], Issue, "*", "paper")
        program = virtual.add("@program")
        virtual.start()
        subscription._join(program)
        found = []
        for names in (["paper/0"], ["paper/0", "paper/1", "paper/2"], [], ["paper/2"]):
            subscription._follow(names)
            virtual.run(seconds=0.1)
            await subscription.ready()
            for paper in papers:
                paper.actor.publish(paper.actor.issues, Issue(key=paper.name[-1]))
            virtual.run(seconds=0.1)
            found.append([each.key for each in await subscription.several(9)])
        return found

    assert asyncio.run(asyncio.wait_for(heard(), 30)) == [["0"], ["0", "1", "2"], ["0", "1", "2"], ["2"]]
