"""Bad items, full feeds, steps that are faster than the disk, and new versions."""

from __future__ import annotations

import enum
import random
import threading
from types import SimpleNamespace

import pytest

from tests.stateful.checks.class_changes import Source
from tests.stateful.checks.places import Deployment, load
from tests.stateful.feeds.kinds import Begin, Say, Speaker, Token, read
from zactor import (
    Actor,
    ActorFailed,
    Attempt,
    Cancelled,
    Missed,
    NotStorable,
    Overloaded,
    TooLarge,
    UserError,
    Workflow,
    on,
)
from zactor.stateful.durable.entries import Entries
from zactor.stateful.entities import entity
from zactor.stateful.feeds import emitter
from zactor.stateful.feeds.feed import DROPPED_RANGES_MAX, HANDLER, RESET, Feed
from zactor.stateful.feeds.messages import FeedItem, stored_item


class Shade(enum.Enum):
    RED = "red"


BAD_ITEMS = {
    "the emitted Token has 1,0": Token("x" * (1 << 20)),
    "the emitted Token cannot be stored: Token.text": Token(threading.Lock()),
    "only a feed itself emits a Missed": Missed(1),
}


def emit_bad_items(attempt: Attempt) -> None:
    for item in BAD_ITEMS.values():
        try:
            attempt.emit(item)
        except (NotStorable, TooLarge) as error:
            attempt.emit(str(error))


class Careless(Workflow):
    async def run(self, _message: Begin) -> None:
        emit_bad_items(self)
        await self.sleep(60)
        await self.step(emit_bad_items)


class Large(Actor, durable=True, keyed=True):
    @on
    def say(self, message: Say) -> None:
        self.count = len(message.items) * "x"
        for size in message.items:
            self.emit(bytes(size))


class Plain(Actor):
    @on
    def say(self, message: Say) -> None:
        self.emit(message.items)


class OwnName(Speaker, durable=True):
    def emit(self, item: object) -> None:
        self.last = item


def test_a_bad_item_fails_at_its_emit_by_name(virtual):
    virtual.add("runs", Careless, shards=1)
    virtual.start("runs:1", Begin())
    alone = Attempt()

    emit_bad_items(alone)

    assert all(text.startswith(start) for text, start in zip(alone.emitted, BAD_ITEMS, strict=True))
    assert [item for _, item in virtual.follow("runs:1")] == alone.emitted * 2


def test_only_what_is_durable_has_a_feed_and_the_name_emit_stays_free(virtual):
    virtual.add("plain", Plain)
    virtual.add("large", Large, shards=1)
    virtual.add("own", OwnName)

    with pytest.raises(ActorFailed, match="Plain is not durable, so it cannot emit items to a feed; add durable=True"):
        virtual.ask("plain", Say(items=[]))
    for address, text in {"plain": "has no feed", "large": "write large:KEY", "own:1": "not keyed"}.items():
        with pytest.raises(UserError, match=text):
            virtual.follow(address)
    virtual.ask("own", Say(items=[7]))
    assert (virtual.actor("own").last, read(virtual, "own")) == (7, {})


def test_a_feed_that_is_full_by_bytes_takes_no_room_from_its_entity(virtual, monkeypatch):
    monkeypatch.setattr(entity, "ENTITY_SIZE_MAX", 1 << 20)
    virtual.add("large", Large, shards=1)

    virtual.ask("large:1", Say(items=[800_000] * 6))
    virtual.ask("large:1", Say(items=[800_000] * 7))

    assert list(read(virtual, "large:1", 0).values()) == [Missed(3), *[bytes(800_000)] * 10]


def test_a_reader_without_the_class_gets_plain_values():
    item = FeedItem(1, "item", stored_item(Token(Shade.RED)))
    stranger = FeedItem(1, "item", item.body.replace(b"tests.", b"tasks."))

    assert (item.class_name(), item.plain(), item.value()) == ("Token", {"text": "red"}, Token(Shade.RED))
    assert stranger.value() == {"text": "red"}


@pytest.mark.parametrize("count", [100, 2000])
def test_a_reset_names_dropped_items_too_and_says_if_it_names_others(count):
    rng = random.Random(count)
    entries = Entries({})
    feed = Feed(entries)
    feed.open_attempt("key", "step")
    is_own = {}
    for index in range(count):
        if not index % 30:  # a restart, with a clock that stands still
            feed.head.begin_span(range(feed.first, feed.last + 1), feed.floor, 10**9, index)
            feed.save_head()
            feed = Feed(entries)
        source = rng.choice((HANDLER, feed.attempts["key"].source))
        feed.append([b"\0"], source, 10)
        is_own[feed.floor] = source != HANDLER

    reset = FeedItem(0, "reset", feed.reset_for("key")).value()

    assert reset.is_complete == (count < DROPPED_RANGES_MAX)
    assert reset.is_complete == ({offset: reset.takes_back(offset) for offset in is_own} == is_own)
    assert all(reset.takes_back(offset) for offset in is_own if is_own[offset])
    assert all(reset.takes_back(each.offset) == is_own[each.offset] for each in feed.page(None).items)
    assert feed.page(min(is_own)).items[0].value() == Missed(count - 11)


@pytest.mark.parametrize("bound", [{}, {"OLD_RESETS_MAX": 3}, {"OLD_RESETS_SIZE_MAX": 200}], ids=str)
def test_no_reader_keeps_an_item_that_was_taken_back_however_far_behind_it_is(bound, monkeypatch):
    for name, value in bound.items():
        monkeypatch.setattr(f"{Feed.__module__}.{name}", value)
    rng = random.Random(1)
    entries = Entries({})
    feed = Feed(entries)
    feed.head.begin_span(range(1, 1), 0, 10**9, 0)
    feed.save_head()
    whole = []
    for key in rng.choices("abc", k=100):
        if key in feed.attempts and rng.random() < 0.4:
            source, body = rng.choice([(RESET, feed.reset_for(key)), (HANDLER, stored_item("done"))])
            feed.close_attempt(key)
        else:
            if key not in feed.attempts:
                feed.open_attempt(key, "step")
            source = feed.attempts[key].source
            body = stored_item(key)
        feed.append([body], source, 5)
        feed = Feed(entries)
        whole.append(feed.page(None).items[-1])

    def taken_back(offsets: list[int], items: list[FeedItem]) -> set[int]:
        resets = [each.value() for each in items if each.sort == "reset"]
        return {offset for offset in offsets if any(reset.takes_back(offset) for reset in resets)}

    assert bool(feed.head.forgotten_reset) == bool(bound)
    for count in range(1, len(whole)):
        offsets = [each.offset for each in whole[:count]]
        first = feed.page(offsets[-1]).items[0]
        rest = [first, *feed.page(first.offset).items]  # the reader's connection ends after one item
        expected = set(offsets) if count < feed.head.forgotten_reset else taken_back(offsets, whole[count:])
        assert taken_back(offsets, rest) == expected
        assert count + sum(each.value().count if each.sort == "missed" else 1 for each in rest) == len(whole)


@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_thread_waits_at_a_full_window_until_the_commit_or_its_end(is_replaced, monkeypatch):
    monkeypatch.setattr(emitter, "UNAWAITED_SIZE_MAX", emitter.WINDOW_SIZE)
    bodies = []
    world = SimpleNamespace(has_threads=True, report=lambda _deliver, body, _store: bodies.append(body))
    window = emitter.Emitter(world, print, threading.get_ident())
    window.emit(bytes(emitter.WINDOW_SIZE))
    with pytest.raises(Overloaded, match="write `await attempt"):
        window.emit(b"on the loop")

    def step() -> None:
        try:
            window.emit(b"next")
        except Cancelled:
            bodies.append("refused")

    thread = threading.Thread(target=step)
    thread.start()
    while thread.is_alive() and not window._waiters:
        thread.join(0.001)
    assert len(bodies) == 1
    if is_replaced:
        window.close()
    else:
        window.release(bodies[:1])
    thread.join()

    assert bodies[1:] == ["refused" if is_replaced else b"next"]


VERSIONED = """
from dataclasses import dataclass
from zactor import Workflow

@dataclass
class Old:
    text: str

class Go(Message[None]):
    pass

class Run(Workflow, version=1):
    async def run(self, message: Go) -> None:
        for item in ("older", Old("x"), "newer"):
            self.emit(item)
"""


def test_a_new_version_drops_the_items_that_it_cannot_read_only_with_consent(monkeypatch):
    deployment = Deployment(monkeypatch)
    app = load(Source("", VERSIONED))
    with deployment.started({"runs": app.Run}) as stage:
        stage.start("runs:1", app.Go())
    changed = VERSIONED.replace("Old", "New")

    with (
        deployment.started({"runs": load(Source("", changed)).Run}) as stage,
        pytest.raises(ActorFailed, match=r"cannot read its feed: there is no class Old.*give Run version=2"),
    ):
        read(stage, "runs:1")
    raised = load(Source("", changed.replace("version=1", "version=2"))).Run
    with deployment.started({"runs": raised}) as stage, pytest.raises(ActorFailed, match=r"--drop-field Run\.feed"):
        read(stage, "runs:1")
    monkeypatch.setattr("zactor.values.storing.droppable_fields.accepted", {"Run.feed"})
    with deployment.started({"runs": raised}) as stage:
        assert list(read(stage, "runs:1", 0).values()) == [Missed(2), "newer"]
        assert [each["count"] for each in stage.logged("feed_items_dropped")] == [2]
