"""A class declares that its protocol repeats it. Only such messages are no loss, whatever their names."""

import pytest

from zactor import Actor, Message, Opaque, Ref, on
from zactor.kernel.formats.layouts import layout_of, misfit

pytestmark = pytest.mark.costly


class Beat(Message[None], repeated=True):
    term: int = 0


class PackedBeat(Message[None], repeated=True):
    terms: frozenset[complex | int] = frozenset()


class OwnBeat(Message[None], wire="raft.Heartbeat"):
    term: int = 0


class LastBeat(Beat):
    pass


KINDS = {kind.__name__: kind for kind in (Beat, PackedBeat, OwnBeat, LastBeat)}


class Send(Message[None]):
    kinds: tuple[str, ...]


class Sender(Actor):
    target: Ref

    @on
    def send_all(self, message: Send) -> None:
        for name in message.kinds:
            self.tell(self.target, KINDS[name]())


class Receiver(Actor):
    @on
    def take(self, message: Opaque) -> Opaque:
        return message


class Forwarder(Actor):
    target: Ref

    @on
    def take(self, message: Opaque) -> Opaque:
        self.tell(self.target, message)
        return message


class Stranger(Actor):
    pass


def losses(stage) -> int:
    kernels = stage._backend.kernels().values()
    dead = sum(count for kernel in kernels for reason, count in kernel.dead.items() if reason != "taken back")
    return dead + sum(sum(kernel.peers.lost_messages.values()) for kernel in kernels)


def stopped_process(stage, send):
    stage.launcher.stop("far")
    stage.run(0.5)
    send()


def killed_with_messages_in_flight(stage, send):
    stage.pause("far")
    send()
    stage.kill("far", stay=True)


def stopped_with_messages_in_the_outbox(stage, send):
    stage.kill("far", stay=True)
    stage.run(0.5)
    send()
    stage.launcher.stop("far")


def stopped_actor(stage, send):
    stage.allow_failures("has not become ready", "far")  # the launcher knows nothing of this stop
    kernel = stage.kernel("far")
    kernel.direct(kernel.cells["far"], "stop", "enough")
    stage.run(0.1)
    send()


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("first_target", ["far", "forwarder"])
@pytest.mark.parametrize(
    "away", [stopped_process, killed_with_messages_in_flight, stopped_with_messages_in_the_outbox, stopped_actor]
)
def test_only_a_repeated_message_is_no_loss_when_its_receiver_is_away(simulated, away, first_target, kind):
    simulated.add("far", Receiver)
    simulated.add("neighbour", Stranger, process="far")
    simulated.add("forwarder", Forwarder, target="far")
    simulated.add("near", Sender, target=first_target)
    simulated.ask("near", Send(kinds=("Beat",) * 3))
    simulated.run(3.0)

    away(simulated, lambda: (simulated.ask("near", Send(kinds=("Beat", *[kind] * 5, "Beat"))), simulated.run(0.1)))
    simulated.run(1.0)

    assert losses(simulated) == (0 if kind in ("Beat", "PackedBeat") else 5)


def test_a_repeated_message_that_no_handler_knows_is_a_dead_letter(simulated):
    simulated.allow_failures("Beat", "far")
    simulated.add("far", Stranger)
    simulated.add("near", Sender, target="far")

    simulated.ask("near", Send(kinds=("Beat",)))
    simulated.run(0.1)

    assert simulated.kernel("far").dead == {"unhandled": 1}


def test_the_declaration_does_not_make_another_version_of_the_message():
    repeated, plain = layout_of(Beat), layout_of(OwnBeat)

    assert (repeated.is_repeated, plain.is_repeated) == (True, False)
    assert repeated.mark == plain.mark
    assert misfit(repeated, plain) == misfit(plain, repeated) == ""


def test_a_field_may_be_named_repeated():
    class Alarm(Message[None]):
        repeated: bool = True

    assert Alarm().repeated
    assert not layout_of(Alarm).is_repeated
