"""A kernel makes its router only when a message needs one, and says what is missing without the platform."""

from __future__ import annotations

import pytest

from zactor import Actor, ActorStopped, Down, Message, Ref, UserError, on, seams
from zactor.clients import aio, run_calls
from zactor.kernel.addresses import parse_address
from zactor.kernel.asking import routing
from zactor.kernel.formats.wire import Letter
from zactor.seams import Seam
from zactor.sim.virtual import Virtual
from zactor.testing import probe


class Ping(Message[str], idempotent=True):
    pass


class Worker(Actor):
    @on
    def ping(self, message: Ping) -> str:
        return "pong"


@pytest.fixture
def workers(virtual, monkeypatch):
    """A stage with two replicas of a plain node, in an installation without the platform."""
    monkeypatch.setattr(seams, "PLUGINS", ("zactor.deleted",))
    asked = {routing: "ROUTERS", aio: "CLIENT_CALLS", run_calls: "RUN_MESSAGES", probe: "PROBE_ASKS"}
    for module, name in asked.items():
        monkeypatch.setattr(module, name, Seam(getattr(module, name).name))
    virtual.add("workers/0", Worker)
    virtual.add("workers/1", Worker)
    return virtual


def test_plain_actors_are_asked_without_the_platform(workers):
    assert workers.ask("workers/0", Ping(), retry=True) == "pong"
    assert workers.names("workers") == ["workers/0", "workers/1"]
    workers.flush()


@pytest.mark.parametrize("address", ["workers", "workers:17"])
def test_a_message_that_needs_a_router_is_a_dead_letter_without_the_platform(workers, address):
    asker = workers.probe()
    workers.begin()
    cell = asker._cell()

    wait = cell.kernel.ask(cell, Ref(address), Ping(), 10**9)
    wait.notify = lambda _wait: None
    workers.run(0.1)

    assert isinstance(wait.error, ActorStopped)
    assert f"there is no actor {address}, and entities need zactor's platform" in str(wait.error)
    assert cell.kernel.dead["unknown"] == 1


def test_a_watch_of_all_replicas_names_the_processes_without_the_platform(workers):
    watcher = workers.probe()

    watcher.watch("workers")

    assert watcher.expect(Down).reason == "workers cannot be watched; watch the processes: workers/0, workers/1"


@pytest.mark.parametrize(
    "call",
    [
        lambda stage: stage.ask("workers/0", Ping(), idempotency_key="k"),
        lambda stage: stage.status("workers:17"),
        lambda stage: stage.follow("workers/0"),
        lambda stage: stage.erase("workers:17"),
        lambda stage: stage.query("select 1"),
    ],
)
def test_a_call_of_the_platform_says_what_is_missing(workers, call):
    with pytest.raises(UserError, match="needs zactor's platform"):
        call(workers)


@pytest.mark.usefixtures("workers")
def test_a_bundle_is_refused_without_the_platform():
    world = Virtual()
    kernel = world.add("a")
    world.add("b")
    world.start()
    letter = Letter(0, 0, 0, 1, 0, 1, 0, body=b"\xc0", answers=[])

    kernel.incoming._take_letter(kernel.peers.link_with("b"), ["$answers"], letter, 0, ())

    assert kernel.peers.rejections == {"bad letter": 1}


@pytest.mark.parametrize("slot", ["", "-1", "\N{ARABIC-INDIC DIGIT ONE}", "1" * 20])
def test_the_address_of_a_shard_needs_a_plain_number(slot):
    with pytest.raises(UserError, match="is no address"):
        parse_address(f"carts#{slot}")


def test_a_kernel_without_a_book_finds_the_instances_of_a_node_among_its_actors():
    kernel = Virtual().add("a")
    kernel.life.add("carts/0", Worker)

    assert [kernel.routing.owns(name) for name in ("carts", "carts:7", "shops:7")] == [True, True, False]
