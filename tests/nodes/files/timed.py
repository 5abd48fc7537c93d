"""The file system in memory of `standins`, in a loop with virtual time, so that answers can be slow or missing."""

from __future__ import annotations

import asyncio
import functools
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine
from random import Random
from typing import Any

from nodes.files.clients import fsck
from nodes.files.clients.client import FilesClient
from nodes.files.messages import BLOCK_SIZE
from nodes.files.metaserver.health import ASK_HEALTH, Health
from nodes.files.operations import Configure, decode_operations
from tests.nodes.files.mount.mounts import SharingCluster
from tests.nodes.files.standins import Server
from tests.support.virtual_loop import VirtualLoop
from zactor.errors import AskTimeout
from zactor.message import Message, Ref, encode
from zactor.replication.messages import Query, Submit

CHUNK = 4 * BLOCK_SIZE
BYTES = Random(1).randbytes(9 * CHUNK)
NEVER_S = 100_000.0
START_S = 1_000.0
TEST_S_MAX = 600.0


def timed(test: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    """Make a test of a coroutine function, which runs in virtual time."""

    @functools.wraps(test)
    def run(**values: Any) -> None:
        with asyncio.Runner(loop_factory=lambda: VirtualLoop(START_S, TEST_S_MAX)) as runner:
            runner.run(test(**values))

    return run


def elapsed_s() -> float:
    """Return the virtual seconds since the test began."""
    return asyncio.get_running_loop().time() - START_S


def changes_in(message: Message[Any]) -> list[Any]:
    """Return the changes that a message submits."""
    bodies = message.bodies if isinstance(message, Submit) else ()
    return [each for body in bodies for each in decode_operations(body)]


class TimedCluster(SharingCluster):
    """A server handles each message at once, and its answer takes `delay_s(server, message)`. `files` is a client."""

    def __init__(self, servers: int = 3, copies: int = 1) -> None:
        super().__init__()
        for name in (f"store/{index}" for index in range(len(self.servers), servers)):
            self.servers[name] = Server(name)
            self.restart(name)
        self.own(Configure(copies, CHUNK))
        self.delay_s: Callable[[str, Any], float] = lambda _server, _message: 0.0
        self.health: Health | None = None
        self.unanswered: dict[asyncio.Future[Any], type] = {}
        self.most_at_once: Counter[type] = Counter()
        self.files = FilesClient(self, Ref("metadata"))

    def slow(self, delays_s: dict[type, float]) -> None:
        """Delay the answers to these types of messages."""
        self.delay_s = lambda _server, message: delays_s.get(type(message), 0.0)

    def sent(self, kind: Any) -> list[Any]:
        """Return the messages or the changes of a type that were sent so far."""
        everything = (each for _, message in self.asked for each in (message, *changes_in(message)))
        return [each for each in everything if isinstance(each, kind)]

    async def checked(self, *, verify: bool = False) -> fsck.CheckReport:
        """Return the sum of the reports of a check of all files."""
        total = fsck.CheckReport()
        async for report in fsck.check(self.files, "/", verify=verify):
            total.add(report)
        return total

    def ask(self, target: Ref[Any], message: Message[Any], timeout_s: float = 5.0) -> Awaitable[Any]:
        self.asked.append((target.name, message))
        future = asyncio.ensure_future(self._answer_in_time(target.name, message, timeout_s))
        self.unanswered[future] = type(message)
        self.most_at_once |= Counter(self.unanswered.values())
        future.add_done_callback(self.unanswered.pop)
        future.add_done_callback(lambda done: done.cancelled() or done.exception())
        return future

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def now_ns(self) -> int:
        return round(asyncio.get_running_loop().time() * 1e9)

    async def _answer_in_time(self, server: str, message: Message[Any], timeout_s: float) -> Any:
        answer = await self._answer(server, message)
        delay_s = self.delay_s(server, message)
        await asyncio.sleep(min(delay_s, timeout_s))
        if delay_s > timeout_s:
            raise AskTimeout(f"{server} is silent")
        return answer

    def _host(self, message: Any) -> Any:
        if self.health is not None and isinstance(message, Query) and message.body == ASK_HEALTH:
            return encode(self.health)
        return super()._host(message)
