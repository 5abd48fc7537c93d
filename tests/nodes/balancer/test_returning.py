"""Programs outside, through a restart of the balancer and with keys. No sockets: the test plays the port."""

from __future__ import annotations

import pytest

from nodes.balancer.messages import Drain, Status
from nodes.balancer.returning import EXPECTED_NS, IDLE_S
from tests.nodes.balancer.test_envelopes import Door, Outside, Said
from zactor.world import KEY_SHOWN, NOT_CONNECTED, PORT_NOTICE

NAMELESS = b"\0\1\2\3\4"
ENVELOPES = pytest.mark.parametrize("envelope", [(), (b"",)], ids=["DEALER", "REQ"])


@pytest.fixture(autouse=True)
def port(monkeypatch):
    """Let the port of a `Door` listen, and receive nothing."""

    async def listen(self, address, all_users=False):
        return address

    monkeypatch.setattr(Said, "listen", listen, raising=False)
    monkeypatch.setattr(Said, "_listen_with_keys", listen, raising=False)
    monkeypatch.setattr(Door, "_is_receiving", property(lambda _: True, lambda _, _value: None), raising=False)


@pytest.fixture
def outside(simulated):
    return Outside(simulated, listen="ipc://door", expiry="20s")


def restart(outside):
    outside.stage.kill("door")
    outside.stage.run(1)


def workers(outside):
    return {each.name: (each.state, each.credit) for each in outside.stage.ask("door", Status()).workers}


def answer(outside, job):
    """Return what a client gets when a worker echoes its job."""
    return outside.say(*job)


@ENVELOPES
def test_an_idle_worker_with_a_routing_id_is_kept_through_a_kill(outside, envelope):
    outside.say(b"w", *envelope, b"READY")
    answer(outside, *outside.say(b"c", b"first"))
    outside.hear(3 * IDLE_S)
    restart(outside)
    assert workers(outside) == {"plain:w": ("expected", 1)}

    assert answer(outside, *outside.say(b"c", b"tea")) == [(b"c", b"tea")]
    assert workers(outside) == {"plain:w": ("well", 1)}


def test_a_req_worker_that_was_busy_gets_nothing_before_its_old_answer(outside):
    """Its socket would discard the request."""
    outside.say(b"w", b"", b"READY")
    (old,) = outside.say(b"c", b"first")
    restart(outside)

    assert outside.say(b"c", b"tea") == []
    assert answer(outside, *outside.say(*old)) == [(b"c", b"tea")]


def test_a_dealer_has_as_many_places_as_before_whatever_it_held(outside):
    for _ in range(3):
        outside.say(b"w", b"READY")
    answer(outside, *outside.say(b"c", b"first"))
    old = [*outside.say(b"c", b"second"), *outside.say(b"c", b"third")]
    restart(outside)
    for job in old:
        outside.say(*job)

    assert (len(old), workers(outside)) == (2, {"plain:w": ("well", 3)})


@ENVELOPES
def test_a_worker_that_says_ready_again_has_no_further_place(outside, envelope):
    outside.say(b"w", *envelope, b"READY")
    restart(outside)
    outside.say(b"w", *envelope, b"READY")

    assert workers(outside) == {"plain:w": ("well", 1)}


@pytest.mark.invariants_of("ExternalWorkers", "ReturningWorkers")
def test_the_request_for_a_worker_that_has_not_reconnected_goes_to_another(outside):
    outside.say(b"w", b"READY")
    restart(outside)
    outside.say(b"c", b"tea")
    outside.say(PORT_NOTICE, NOT_CONNECTED, b"w")
    assert [job[0] for job in outside.hear(2 * IDLE_S)] == [b"w"]
    outside.hear(EXPECTED_NS / 1e9)
    outside.say(PORT_NOTICE, NOT_CONNECTED, b"w")

    assert answer(outside, *outside.say(NAMELESS, b"READY")) == [(b"c", b"tea")]
    restart(outside)
    assert workers(outside) == {}


def test_the_error_and_the_log_say_what_a_worker_without_a_routing_id_must_do(outside):
    outside.say(NAMELESS, b"", b"READY")
    restart(outside)
    outside.say(b"c", b"tea")
    outside.hear(2)
    (event,) = outside.stage.logged("no_worker")
    ((_, _, _, text),) = outside.hear(20)

    assert "must send READY again, or have a routing id" in event["because"]
    assert event["because"] in text.decode()


def test_the_drain_of_a_worker_outside_lasts_if_it_has_a_routing_id(outside):
    for name in (b"w", NAMELESS):
        outside.say(name, b"READY")
    for name in workers(outside):
        outside.stage.ask("door", Drain(worker=name))
    restart(outside)

    assert outside.say(b"c", b"tea") == []
    assert [each["worker"] for each in outside.stage.logged("drain_lost")] == ["plain:0001020304"]
    outside.say(b"w")
    assert answer(outside, *outside.say(b"w", b"READY")) == [(b"c", b"tea")]


def test_a_req_worker_that_was_stored_as_idle_is_not_expected_once_it_has_a_request(outside):
    outside.say(b"w", b"", b"READY")
    outside.hear(3 * IDLE_S)
    outside.say(b"c", b"first")
    outside.hear(3 * IDLE_S)

    restart(outside)

    assert workers(outside) == {}


def test_a_client_with_the_routing_id_of_an_expected_worker_gets_no_request(outside):
    outside.say(b"w", b"READY")
    restart(outside)

    assert outside.say(b"w", b"tea") == []
    assert answer(outside, *outside.say(b"other", b"READY")) == [(b"w", b"tea")]


def test_a_file_of_workers_that_has_become_shorter_is_read(outside):
    for name in (b"one", b"two"):
        outside.say(name, b"READY")
    outside.say(b"two")

    restart(outside)

    assert workers(outside) == {"plain:one": ("expected", 1)}


# --- keys
@pytest.fixture
def keyed(virtual):
    outside = Outside(virtual, listen="tcp://0.0.0.0:5555")
    outside.say(PORT_NOTICE, KEY_SHOWN, b"app/c", b"ask")
    outside.say(PORT_NOTICE, KEY_SHOWN, b"gpu/w", b"work")
    return outside


@pytest.mark.parametrize("ready", [(b"READY",), (b"", b"READY"), (b"", b"MDPW01", b"\1", b"plain")])
def test_the_key_of_a_client_reads_no_request(keyed, ready):
    assert keyed.say(b"app/c", *ready) + keyed.say(b"app/c", b"secret") == []
    assert "--may work --node door" in keyed.stage.logged("forbidden")[0]["because"]

    assert answer(keyed, *keyed.say(b"gpu/w", b"READY")) == [(b"app/c", b"secret")]


def test_the_key_of_a_client_answers_no_request(keyed):
    keyed.say(b"gpu/w", b"READY")
    ((_, tag, _),) = keyed.say(b"app/c", b"tea")

    assert keyed.say(b"app/c", tag, b"coffee") == []


@pytest.mark.parametrize(
    "frames", [(b"gpu/w", b"tea"), (b"app/c", b"", b"MDPC01", b"zactor.durable.EraseEntity", b"\x90")]
)
def test_a_request_beyond_the_rights_of_its_key_is_forbidden(keyed, frames):
    (said,) = keyed.say(*frames)

    assert said[-3:-1] == (b"!error", b"zactor.Forbidden")


def test_a_connection_has_no_right_before_its_key_is_shown_or_after_it_has_ended(keyed):
    keyed.say(b"app/c")

    for client in (b"app/c", b"app/unknown"):
        [(_, _, marker, name, _)] = keyed.say(client, b"", b"tea")
        assert (marker, b"Forbidden" in name) == (b"!error", True)
