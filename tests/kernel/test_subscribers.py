"""A publisher's accounts of its subscribers: what a lost one may have missed, and who may subscribe how often."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import Raw

from tests.kernel.raw import RawClient, welcomed_client
from tests.kernel.test_topics import Ear, Emit, Picture, Reading, World
from zactor import Actor, Opaque, TooLarge, Topic
from zactor.kernel.formats.wire import MAIL, Letter
from zactor.message import encode
from zactor.topics import Interest

ALL = ((Interest(),), 0)


def test_only_messages_that_a_subscriber_has_not_finished_count_as_lost_with_it() -> None:
    world = World().add("ear", "q", takes_s=1.0).start(ear="*")
    world.outside.say("sensor", Emit(count=5))
    world.virtual.run(seconds=2.6)
    assert world.heard("ear") == [0, 1]

    world.virtual.kill("q")
    world.virtual.run(seconds=1)

    assert world.kernels["p"].peers.lost_messages == {"q": 3}
    assert [fields["subscribers"] for *_, event, fields in world.virtual.logs if event == "peer_lost"] == [{"ear": 3}]


@pytest.mark.parametrize("keep", [None, 5])
def test_a_new_session_brings_no_kept_message_twice(keep: int | None) -> None:
    world = World(keep).add("ear", "q").start(ear="*")
    world.emit(3)

    world.kernels["q"].peers.mend("p", "the connection broke")
    world.virtual.run(seconds=1)
    world.emit(1)

    assert world.heard("ear") == [0, 1, 2, 3]


def client_of(world: World, name: str) -> RawClient:
    return welcomed_client(world.virtual, world.kernels["p"], name)


@pytest.mark.parametrize(("name", "prefix"), [("@client", ""), ("@gateway-1", "GATEWAY_")])
def test_a_client_has_a_bounded_number_of_subscriptions_and_may_renew_them(monkeypatch, name, prefix) -> None:
    monkeypatch.setattr(f"zactor.kernel.topics.publishing.{prefix}SUBSCRIPTIONS_MAX", 2)
    world = World().start()
    client = world.virtual.add(name)
    world.virtual.start()
    cells = [client.life.add(f"{name}/{number}", Ear).cell for number in range(3)]

    feeds = []
    for cell in (*cells, cells[0]):
        feeds.append(client.subscribing.subscribe(cell, "sensor", (Interest(),)))
        feeds[-1].news = lambda: None
        world.virtual.run(seconds=0.1)

    assert [feed.refusal for feed in feeds] == ["", "", "this program has 2 subscriptions at sensor already", ""]


def test_a_client_subscribes_only_under_its_own_name() -> None:
    world = World().start()
    publishing = world.kernels["p"].publishing
    ada, bob = client_of(world, "@ada"), client_of(world, "@bob")
    ada.letter("$subscribe", "sensor", ALL, lane=MAIL)
    link = world.kernels["p"].peers.links[bob.name]
    letter = Letter(0, 0, 0, 0, 0, 0, 0, Raw(encode(ALL)))

    for name in ("@ada/1", "@ada/2", "ear", "@bob/1,ear", "@bob/".ljust(255, "x")):
        publishing.controls()["$subscribe"](link, "sensor", name, letter)

    assert [*publishing.subscribers_of("sensor")] == ["@ada/1"]
    assert world.kernels["p"].peers.rejections == {"false name": 5}


def test_a_message_that_crosses_the_stop_of_its_subscriber_is_a_dead_letter() -> None:
    world = World().add("ear", "q").start(ear="*")
    world.outside.say("sensor", Emit(count=3))
    world.kernels["q"].life.stop("ear")

    world.virtual.run(seconds=1)

    assert world.kernels["q"].dead == {"stopped": 3}
    assert [*world.kernels["p"].publishing.subscribers_of("sensor")] == []


class Anything(Actor):
    news: Topic[Any]


@pytest.mark.parametrize(
    ("publisher", "message", "refusal"),
    [
        ("sensor", "Reading", ""),
        ("sensor", "Emit", "sensor publishes Picture, Reading, not Emit"),
        ("ear", "Emit", "ear publishes nothing, not Emit"),
        ("ear", "", ""),
        ("anything", "Emit", ""),
        ("elsewhere", "Emit", ""),
        ("nobody", "", "there is no node nobody"),
    ],
)
def test_a_client_cannot_subscribe_to_what_will_never_come(publisher: str, message: str, refusal: str) -> None:
    world = World().add("ear", "p").add("elsewhere", "q")
    world.kernels["p"].life.add("anything", Anything)
    client = client_of(world.start(), "@ada")

    client.letter("$subscribe", publisher, ((Interest(message=message),), 0), lane=MAIL)
    world.virtual.run(seconds=0.1)

    assert client.letters()[-1] == ("$subscribed", 0, refusal)
    assert bool(world.kernels["p"].publishing.subscribers_of(publisher)) == (not refusal)


def test_a_client_reports_only_its_own_drops_and_no_more_than_it_was_sent() -> None:
    world = World().start()
    kernel, ada, bob = world.kernels["p"], client_of(world, "@ada"), client_of(world, "@bob")
    ada.letter("$subscribe", "sensor", ALL, lane=MAIL)
    world.outside.say("sensor", Emit(count=5))
    world.virtual.run(seconds=1)
    report = Letter(0, 0, 0, 0, 0, 0, 0, Raw(encode((5, 5))))

    for publisher, name in (("sensor", "@ada/1"), ("sensor", "@bob/1"), ("nobody", "@bob/1")):
        kernel.publishing.controls()["$progress"](kernel.peers.links[bob.name], publisher, name, report)
    for done, dropped, dead in ((1, 0, {}), (3, 1, {"full": 1}), (2, 1, {"full": 1}), (9, 9, {"full": 3})):
        ada.letter("$progress", "sensor", (done, dropped))
        assert dict(kernel.dead) == dead


@pytest.mark.parametrize(
    "message", [Reading(key="a", number=0), Picture(content=b"x"), Picture(content=bytes(9 << 20))]
)
@pytest.mark.parametrize(
    ("event", "dead"),
    [
        (lambda peers: peers.links["q"].hear_bye((9, 9)), {"stopped": 2}),
        (lambda peers: peers.links["q"].say_bye(0), {"stopped": 2}),
        (lambda peers: peers.links["q"].close("it is gone"), {"peer lost": 2}),
        (lambda peers: peers.mend("q", "the connection broke"), {"peer lost": 2}),
        (lambda peers: peers.on_book({"sensor": "p"}, peers.entries), {}),
        (lambda peers: peers.on_book({"sensor": "p"}, {"p": peers.entries["p"]}), {}),
    ],
)
def test_a_message_for_an_absent_subscriber_is_a_dead_letter_until_the_book_drops_it(message, event, dead) -> None:
    world = World().add("ear", "q").start(ear="*")
    kernel = world.kernels["p"]
    kernel.publishing.subscribe("sensor", "ear", "q", (Interest(),), 0)
    event(kernel.peers)

    for _ in range(2):
        kernel.cells["sensor"].actor.publish(Topic(f"{type(message).__name__.lower()}s"), message)

    kernel.ledger.flush()
    assert (kernel.dead, kernel.peers.outbox_messages()) == (dead, 0)


@pytest.mark.parametrize(
    ("name", "topic", "message", "text"),
    [
        ("sensor", "readings", Emit(), "publish takes a topic"),
        ("sensor", Topic("news"), Emit(), "has no topic 'news' for Emit$"),
        ("sensor", Topic("readings"), Emit(), "has no topic 'readings' for Emit$"),
        ("anything", Topic("news"), 5, "has no topic 'news' for int$"),
        ("anything", Topic("news"), Opaque(name="a", body=Raw(b"1")), "has no topic 'news' for Opaque$"),
        ("anything", Topic("news"), Emit(then_tell="x" * (8 << 20)), "are published"),
        ("child", Topic("news"), Emit(), "only nodes can publish"),
    ],
)
def test_a_publisher_gets_the_error_for_a_bad_message_even_without_subscribers(name, topic, message, text) -> None:
    world = World()
    kernel = world.kernels["p"]
    kernel.life.add("anything", Anything)
    kernel.life.add("child", Anything).cell.linked = None
    world.start()

    with pytest.raises((TypeError, TooLarge), match=text):
        kernel.publishing.publish(kernel.cells[name], topic, message)


def test_a_subscriber_that_only_the_topology_has_named_counts_and_keeps_its_interests() -> None:
    world = World().add("ear", "q").start()
    kernel = world.kernels["p"]
    world.virtual.pause("q")
    for key in ("a", "b"):
        kernel.life.add_topics("sensor", {}, {"ear": (Interest(key=key),)}, {})

    world.outside.say("sensor", Emit(keys=("a", "a", "b")))
    world.virtual.run(seconds=1)

    assert [kernel.publishing.forget(process) for process in "rqq"] == [{}, {"ear": 2}, {}]


@pytest.mark.parametrize(("process", "left"), [("q", []), ("another", ["ear"])])
def test_only_the_present_process_of_a_subscriber_ends_its_subscription(process: str, left: list[str]) -> None:
    world = World().add("ear", "q").start(ear="*")
    world.kernels["p"].publishing.subscribe("sensor", "ear", process, *ALL)
    world.kernels["q"].life.stop("ear")
    world.virtual.run(seconds=1)

    assert [*world.kernels["p"].publishing.subscribers_of("sensor")] == left


@pytest.mark.parametrize("event", [lambda link: link.say_bye(0), lambda link: link.close("it is gone")])
def test_a_subscription_waits_while_its_publisher_is_unknown_or_cannot_be_told(event) -> None:
    kernel = World().add("ear", "q").start(ear="*").kernels["q"]
    event(kernel.peers.links["p"])

    for publisher in ("sensor", "@gone/1"):
        assert kernel.subscribing.subscribe(kernel.cells["ear"], publisher, (Interest(),)).process == ""
