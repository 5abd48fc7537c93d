"""A client's subscription knows how many messages it has missed, wherever they were lost."""

from __future__ import annotations

import pytest

from tests.kernel.test_topics import Emit, Picture, Reading, Sensor
from zactor.clients.subscriptions import _holder_of
from zactor.kernel.formats.wire import FRAME_BYTES
from zactor.kernel.topics.missed import MissedCount, PublishedSoFar, count_matching
from zactor.sim.virtual import Virtual
from zactor.topics import PATTERN_LENGTH_MAX, Interest, Keep


class Listening:
    """A sensor, and a client that subscribes to the key `a` as `AsyncSubscription` does."""

    def __init__(self, key: str = "a", keep: Keep | None = None, before: int = 3) -> None:
        self.virtual = Virtual()
        self.keep = {} if keep is None else {"readings": keep}
        self.client = self.virtual.add("@client")
        self.start(self.virtual.add("p"))
        self.emit(before)
        self.cell = self.client.life.add("@client/1", _holder_of(Reading), mailbox_size=100_000).cell
        self.cell.linked = None  # it is no node, and never starts
        self.feed = self.client.subscribing.subscribe(self.cell, "sensor", (Interest(key=key, message="Reading"),))
        self.announced: list[int] = []
        self.feed.news = lambda: self.announced.append(len(self.cell.mailbox))
        self.virtual.run(1)

    def start(self, kernel) -> None:
        self.publisher = kernel
        kernel.life.add("sensor", Sensor)
        kernel.life.add_topics("sensor", {}, {}, self.keep)
        self.virtual.start()
        self.outside = self.virtual.outside("p")

    def emit(self, count: int, keys: tuple[str, ...] = ("a", "b")) -> None:
        self.outside.say("sensor", Emit(count=count, keys=keys))
        self.virtual.run(0.1)

    def cut(self) -> None:
        self.publisher.peers.lose(self.publisher.peers.links["@client"], "it was silent")

    def reconnect(self) -> None:
        self.client.peers.lose(self.client.peers.links["p"], "it lost its connection to us")
        self.virtual.run(1)

    def counts(self) -> tuple[int, int, bool]:
        self.virtual.run(1)
        return len(self.cell.mailbox), self.feed.dropped + self.feed.missed.count, self.feed.missed.is_exact


@pytest.mark.parametrize("is_followed", [False, True])
def test_messages_that_the_publisher_drops_are_counted(is_followed):
    listening = Listening()
    listening.virtual.pause("@client")
    listening.emit(15_000, ("a",))
    listening.virtual.resume("@client")
    listening.virtual.run(0.01)
    listening.emit(is_followed)
    assert listening.feed.missed.count or not is_followed  # the notice comes before the next message

    came, lost, is_exact = listening.counts()

    assert (came + lost, lost > 0, is_exact) == (15_000 + is_followed, True, True)


@pytest.mark.parametrize(("key", "lost"), [("a", 7), ("*", 14)])
def test_messages_between_two_sessions_are_counted(key, lost):
    listening = Listening(key)
    for rounds in (1, 2):
        listening.emit(2, ("a",))
        listening.cut()
        listening.emit(7)
        listening.reconnect()

        assert listening.counts() == (2 * rounds, lost * rounds, True)


def test_a_kept_message_that_comes_after_all_is_not_missed():
    listening = Listening(keep=2)
    came, *_ = listening.counts()
    listening.cut()
    listening.emit(7, ("a",))
    listening.reconnect()

    assert listening.counts() == (came + 2, 5, True)


@pytest.mark.parametrize("is_killed", [False, True])
def test_the_first_messages_of_a_restarted_publisher_are_counted(is_killed):
    listening = Listening()
    listening.emit(2)
    if not is_killed:
        listening.publisher.peers.leave()
        listening.virtual.run(1)
    listening.virtual.kill("p")
    listening.virtual.run(1)
    listening.virtual.pause("@client")
    listening.start(listening.virtual.restart("p"))
    listening.emit(5)
    listening.virtual.resume("@client")

    assert listening.counts() == (2, 5, not is_killed)


@pytest.mark.parametrize(("key", "counts"), [("*", (0, 4, True)), ("d", (0, 0, False))])
def test_beyond_the_keys_that_are_counted_a_pattern_says_that_it_is_not_exact(monkeypatch, key, counts):
    monkeypatch.setattr("zactor.kernel.topics.publishing.KEYS_MAX", 2)
    listening = Listening(key)
    listening.cut()
    listening.emit(1, ("a", "b", "c", "d"))
    listening.reconnect()

    assert listening.counts() == counts


def test_a_subscription_that_is_older_than_its_publisher_has_missed_all_before_its_session():
    first, continued = MissedCount(), MissedCount(is_continued=True)
    for each in (first, continued):
        each.begin_session(PublishedSoFar(life=1, count=4, is_exact=True))

    assert (first.count, continued.count) == (0, 4)


def test_a_publisher_that_the_client_never_met_leaves_a_gap():
    missed = MissedCount()
    missed.begin_session(PublishedSoFar(life=1, count=0, is_exact=True), incarnation=1)
    missed.end_session(0, is_orderly=True)

    missed.begin_session(PublishedSoFar(life=9, count=4, is_exact=True), incarnation=3)

    assert (missed.count, missed.uncounted_gaps, missed.is_exact) == (4, 1, False)


@pytest.mark.parametrize("is_stopping", [False, True])
def test_a_client_learns_of_messages_that_were_dropped_for_their_bytes(monkeypatch, is_stopping):
    monkeypatch.setattr("zactor.kernel.topics.publishing.OUTBOX_BYTES", 3 * FRAME_BYTES)  # one waiting frame fills it
    listening = Listening("*")
    listening.publisher.world.send = lambda *_frame: False
    listening.emit(7, ("k" * (FRAME_BYTES // 2),))
    listening.virtual.run(1)

    del listening.publisher.world.send
    if is_stopping:
        listening.publisher.peers.leave()
    for process in ("@client", "@gone"):
        listening.publisher.peers.writable(process)

    assert (listening.counts(), listening.publisher.dead) == ((2, 5, True), {"full": 5})


@pytest.mark.parametrize(("kind", "body"), [("$dropped", 5), ("$published", (0, 5, True)), ("$subscribed", "no")])
@pytest.mark.parametrize("case", ["it has unsubscribed", "it is no client", "its publisher has moved"])
def test_a_subscriber_ignores_a_notice_that_does_not_concern_it(kind, body, case):
    listening = Listening()
    feed, publisher = listening.feed, listening.publisher
    if case == "it has unsubscribed":
        listening.client.subscribing.unsubscribe(listening.cell, "sensor")
    feed.news = None if case == "it is no client" else feed.news
    feed.process = "q" if case == "its publisher has moved" else "p"

    publisher.mailroom.control("@client/1", kind, "sensor", body)

    assert (listening.counts(), feed.refusal) == ((0, 0, True), "")


@pytest.mark.parametrize(("limit", "came"), [("HELD_BYTES", 2), ("MAILBOX_BYTES", 1)])
def test_beyond_its_bytes_only_an_empty_mailbox_takes_messages(monkeypatch, limit, came):
    monkeypatch.setattr(f"zactor.kernel.topics.subscribing.{limit}", 0)
    listening = Listening()

    listening.emit(2, ("a",))
    listening.emit(3, ("a",))

    assert (listening.counts(), listening.feed.refusal) == ((came, 5 - came, True), "")
    assert listening.announced[-1] == came


def test_a_client_is_told_of_a_message_that_does_not_fit_its_class():
    listening = Listening()
    listening.client.subscribing.subscribe(listening.cell, "sensor", (Interest("pictures"),))
    listening.virtual.run(1)

    listening.outside.say("sensor", Picture(content=b"x"))

    assert (listening.counts(), listening.client.dead) == ((0, 1, True), {"unhandled": 1})
    assert listening.feed.refusal.endswith("Picture that does not fit this program's class")


@pytest.mark.parametrize(("topic", "counted"), [("", (5, False)), ("new", (4, True)), ("other", (0, True))])
def test_only_the_topics_and_classes_of_a_subscription_count_for_it(topic, counted):
    counts = {("old", Reading): {"a": 1, None: 2}, ("new", Reading): {"a": 4, "b": 8}, ("new", Emit): {None: 16}}

    assert count_matching(counts, (Interest(topic, "a*", "Reading"),)) == counted


@pytest.mark.parametrize("key", [5, [5], "k" * PATTERN_LENGTH_MAX], ids=["number", "list", "longest"])
def test_the_last_key_that_is_counted_apart_may_be_long_or_no_text(monkeypatch, key):
    monkeypatch.setattr("zactor.kernel.topics.publishing.KEYS_MAX", 3)
    listening = Listening()
    listening.cut()
    listening.emit(2, (key, "a"))
    listening.reconnect()

    assert listening.counts() == (0, 2, True)
