"""Receives and sends the messages of a ROUTER port in batches: in C if `zactor/recording/_frames.c` was compiled.

Each call of pyzmq costs about a microsecond, and a request through a balancer has ten frames. So one call here moves
all usual messages, and stops at the first message for which the port has to decide something. The port handles that
message and calls again. Python gives the same results, and is used without a compiler or with `ZACTOR_COMPILED=no`.
"""

from __future__ import annotations

import functools
import os
import sys
from collections.abc import Callable, Sequence
from types import ModuleType
from typing import NamedTuple

import zmq

from zactor.live.net.tcp import MORE, NOBLOCK, SNDMORE, Socket
from zactor.live.net.tcp_monitor import EVENTS, POLLIN, Bare, has_properties
from zactor.live.ports.port_connections import NO_DESCRIPTOR, KnownSender
from zactor.live.ports.port_readers import MARK_BYTES, WrittenFlag
from zactor.recording.compile import compiled_path
from zactor.recording.tape import load

UnusualMessage = tuple[list[bytes], int | None, str]
"""A message, the descriptor of its connection, and its public key or "". Without a descriptor the sender is known, and
the message begins with its name. Otherwise it begins with a routing id."""


def receive(
    socket: Socket, senders: dict[bytes, KnownSender], heard: list[list[bytes]], count_max: int, parts_max: int, /
) -> UnusualMessage | None:
    """Add messages to `heard` until it has `count_max`, or none is left. Each begins with the name of its sender.

    Stop at a message that is not from one of `senders`, or has more than `parts_max` frames, and return that message.
    """
    while len(heard) < count_max:
        if len(heard) == 1 and not Bare.get(socket, EVENTS) & POLLIN:
            break  # asking costs less than an `Again` error
        try:
            routing_id = Bare.recv(socket, NOBLOCK)
        except zmq.Again:
            break
        sender = senders.get(routing_id)
        is_unique = sender is not None and sender.descriptor is None
        first = Bare.recv(socket, 0, is_unique)  # a `Frame`, which has the properties, costs twice as much as bytes
        message = [routing_id, first if is_unique else first.bytes]
        while Bare.get(socket, MORE):
            message.append(Bare.recv(socket))
        if sender is None or not (is_unique or _is_from(sender, first)):
            return message, _descriptor_of(first), _user_of(first)
        message[0] = sender.name
        if len(message) > parts_max:
            return message, None, ""
        heard.append(message)
    return None


def _is_from(sender: KnownSender, frame: zmq.Frame) -> bool:
    if sender.descriptor != frame.get(zmq.SRCFD):
        return False
    return sender.user is None or sender.user == _user_of(frame)


def _descriptor_of(frame: zmq.Frame) -> int:
    try:
        return int(frame.get(zmq.SRCFD)) if has_properties() else NO_DESCRIPTOR
    except zmq.ZMQError:  # see `names_unix_peers`
        return NO_DESCRIPTOR


def _user_of(frame: zmq.Frame) -> str:
    try:
        return str(frame.get("User-Id")) if has_properties() else ""
    except zmq.ZMQError:  # libzmq has no property that is empty
        return ""


def send(
    socket: Socket,
    messages: list[Sequence[bytes]],
    start: int,
    unmarked_bytes: dict[bytes, int],
    message_bytes: int,
    mark_bytes: int,
    has_keys: bool,
    /,
) -> int:
    """Send `messages` from the index `start` on, and return the index of the first message that was not sent.

    Each message adds its size and `message_bytes` to the `unmarked_bytes` of its connection. Stop before a message
    that would reach `mark_bytes`, whose connection has no such count or has ended, or that is no list of frames.
    """
    for index in range(start, len(messages)):
        message = messages[index]
        if message.__class__ is not list or len(message) < 2 or message[0] not in unmarked_bytes:
            return index
        name, *parts, last = message
        size_bytes = unmarked_bytes[name] + sum(map(len, message)) + message_bytes
        if size_bytes >= mark_bytes:
            return index
        try:
            Bare.send(socket, name.partition(b"/")[2] if has_keys else name, NOBLOCK | SNDMORE)
        except zmq.ZMQError:
            return index
        for part in parts:
            Bare.send(socket, part, NOBLOCK | SNDMORE)
        Bare.send(socket, last, NOBLOCK)
        unmarked_bytes[name] = size_bytes
    return max(start, len(messages))


def send_mark(socket: Socket, last: bytes, /) -> WrittenFlag:
    """Send the last frame of a message, and return a flag that says when libzmq has written it."""
    frame = zmq.Frame(last, track=True, copy=False)
    socket.send(frame, NOBLOCK, copy=False)
    flag: WrittenFlag = frame.tracker
    return flag


class _FlagInC(NamedTuple):
    module: ModuleType
    mark: object

    @property
    def done(self) -> bool:
        return bool(self.module.is_written(self.mark))


def _send_mark_in_c(module: ModuleType, socket: Socket, last: bytes, /) -> WrittenFlag:
    """Do as `send_mark`. pyzmq opens a socket and wakes a thread for each flag, which costs more than a small copy."""
    if type(last) is not bytes or len(last) > MARK_BYTES:
        return send_mark(socket, last)
    return _FlagInC(module, module.send_mark(socket, last))


class FrameFunctions(NamedTuple):
    """`receive`, `send` and `send_mark`, in C or in Python."""

    receive: Callable[[Socket, dict[bytes, KnownSender], list[list[bytes]], int, int], UnusualMessage | None]
    send: Callable[[Socket, list[Sequence[bytes]], int, dict[bytes, int], int, int, bool], int]
    send_mark: Callable[[Socket, bytes], WrittenFlag]


IN_PYTHON = FrameFunctions(receive, send, send_mark)


@functools.cache
def best_functions() -> FrameFunctions:
    """Return the functions in C if they were compiled and can reach pyzmq's libzmq, and else those in Python."""
    if os.environ.get("ZACTOR_COMPILED") == "no" or zmq.zmq_version_info() < (4, 3):
        return IN_PYTHON
    try:
        module = load(compiled_path(name="_frames"))
        module.bind(sys.modules[Bare.__module__].__file__)
    except (ImportError, OSError):
        return IN_PYTHON
    return FrameFunctions(module.receive, module.send, functools.partial(_send_mark_in_c, module))
