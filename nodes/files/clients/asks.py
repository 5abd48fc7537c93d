"""Waiting for the answers of file servers, when a failure is a result to look at and no reason to stop."""

from __future__ import annotations

from collections.abc import Awaitable, Iterable, Mapping
from typing import Any

from zactor.errors import Failure
from zactor.message import Message, Ref
from zactor.replication.clients.client import Caller

from ..messages import CopyChunk, StoreSmall, WriteChunk
from .transfers import Transfer, TransferWatch


def ask_each(
    caller: Caller, servers: Iterable[str], message: Message[Any], timeout_s: float
) -> Awaitable[dict[str, Failure]]:
    """Send one request to several servers at once. Await the result for the failures, by server."""
    return _failures({server: caller.ask(Ref(server), message, timeout_s) for server in servers})


def send_to_each(
    watch: TransferWatch,
    servers: Iterable[str],
    message: StoreSmall | WriteChunk | CopyChunk,
    size: int,
    patience_s: float,
) -> Awaitable[dict[str, Failure]]:
    """Do as `ask_each` does, with a request that moves `size` bytes."""
    return _failures(
        {server: watch.ask(message, Transfer((Ref(server),), message.chunk, size), patience_s) for server in servers}
    )


async def _failures(answers: Mapping[str, Awaitable[Any]]) -> dict[str, Failure]:
    failures: dict[str, Failure] = {}
    for server, answer in answers.items():
        try:
            await answer
        except Failure as error:
            failures[server] = error
    return failures


async def succeeds(answer: Awaitable[Any] | None) -> bool:
    """Wait for an answer, and return whether the request succeeded. Without an answer to wait for, return False."""
    if answer is None:
        return False
    try:
        await answer
    except Failure:
        return False
    return True
