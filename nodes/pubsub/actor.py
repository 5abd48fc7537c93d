"""The gateway between topics and plain ZeroMQ clients. An actor has only one port, so a child holds the PUB socket."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Annotated, Any, TypeAlias

from zactor.actor import Actor, NodeConfig, on
from zactor.errors import UserError
from zactor.message import Message, Opaque, bulk_fields
from zactor.topics import Topic
from zactor.topology.plugins import registry
from zactor.units import LocalAddress, Unit

from .frames import frames_of, message_of


def _is_message(value: object) -> bool:
    return isinstance(value, type) and issubclass(value, Message)


def _class_of(name: str) -> type[Message[Any]]:
    """Load the class of messages that the setting `message` names. Raises `UserError` for an unsuitable class."""
    found: type[Message[Any]] = (
        registry.class_beside(name, "message", _is_message) if registry.is_file(name) else registry.load(name, None)
    )
    if not _is_message(found) or bulk_fields(found):
        raise UserError(
            f"{name} must be a message class, and must not have Bulk fields (large binary data), since this gateway "
            "sends messages as JSON"
        )
    return found


def _checked(name: object) -> str:
    _class_of(str(name))
    return str(name)


MessageName: TypeAlias = Annotated[str, Unit("./file.py:Class or module:Class", _checked, str)]


class Open(Message[None]):
    """The gateway asks its child to bind the PUB socket at `address`."""

    address: str
    all_users: bool = False


class Speak(Message[None]):
    """The gateway gives its child the frames of some messages, to be sent on the PUB socket."""

    messages: tuple[tuple[bytes, ...], ...]


class PubSocket(Actor):
    """The child of a `PubSubGateway`, which sends on the PUB socket while the gateway receives on the SUB socket."""

    @on
    async def open(self, message: Open) -> None:
        """Bind the PUB socket. Raises `Refused`."""
        address = await self.zeromq.listen(message.address, "PUB", all_users=message.all_users)
        self.log.info("listening", socket="PUB", address=address)
        self.zeromq.recv()  # receives nothing, but makes the kernel close the port when this actor ends

    @on
    def speak(self, message: Speak) -> None:
        """Send the messages to all subscribed clients."""
        self.zeromq.send(message.messages)


class PubSubGateway(Actor):
    """Lets plain ZeroMQ clients publish and subscribe to one class of messages, `message`.

    `pub` is the address of the PUB socket, which sends the messages to which the gateway subscribes. `sub` is the
    address of the SUB socket, whose messages the gateway publishes on its topic `heard`. Only programs of your own user
    and of root may connect, unless `all_users` is true.
    """

    message: MessageName
    pub: LocalAddress = ""
    sub: LocalAddress = ""
    all_users: bool = False
    heard: Topic[Any]

    needs_own_process = True

    @classmethod
    def check_config(cls, placed: NodeConfig) -> Iterator[tuple[str, str]]:
        """Report a gateway that has neither `pub` nor `sub`."""
        if not placed.settings["pub"] and not placed.settings["sub"]:
            yield "pub", "expected an address in `pub`, in `sub` or in both"

    async def on_start(self) -> None:
        """Bind the sockets. Raises `Refused`."""
        self._kind = _class_of(self.message)
        self._leaving: list[tuple[bytes, ...]] = []
        self._refused = 0
        if self.pub:
            self._speaker = self.spawn(PubSocket, "pub")
            await self.ask(self._speaker, Open(address=self.pub, all_users=self.all_users))
        if self.sub:
            address = await self.zeromq.listen(self.sub, "SUB", all_users=self.all_users)
            self.log.info("listening", socket="SUB", address=address)
            self.then(self.zeromq.recv(), self._on_received)

    @on
    def pass_on(self, message: Opaque) -> Opaque:
        """Encode a message for the subscribed clients, and queue it until the end of the turn."""
        try:
            if not self.pub:
                raise ValueError("this gateway cannot publish, since its setting `pub` is not set")
            self._leaving.append(tuple(frames_of(message, self._kind)))
        except Exception as problem:  # a message may check itself, with its own code and errors
            self._refuse(problem)
        return message

    def on_turn_end(self) -> None:
        """Give all queued messages at once to the child actor that owns the PUB socket."""
        if self._leaving:
            self.count("sent", len(self._leaving))
            self.tell(self._speaker, Speak(messages=tuple(self._leaving)))
            self._leaving = []

    def _on_received(self, received: Sequence[Sequence[bytes]] | None, error: Exception | None) -> None:
        """Publish the messages that clients have sent to the SUB socket, and wait for more."""
        if error is not None:
            raise error
        for frames in received or ():
            try:
                self.publish(self.heard, message_of(frames, self._kind))
                self.count("heard")
            except Exception as problem:  # a client may send anything
                self._refuse(problem)
        self.then(self.zeromq.recv(), self._on_received)

    def _refuse(self, problem: Exception) -> None:
        """Count a message that does not fit the class. Warn at each power of two, so a flood cannot fill the log."""
        self.count("refused")
        self._refused += 1
        if self._refused.bit_count() == 1:
            self.log.warning("message_refused", because=str(problem)[:200], count=self._refused)
