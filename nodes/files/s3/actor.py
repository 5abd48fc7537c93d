"""The node `files.s3`: it starts a gateway beside itself, and writes the gateway's events to its log."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import ClassVar

from zactor.actor import Actor, LinkChanged, NodeConfig, link, on
from zactor.message import Message, Refs
from zactor.replication.messages import EndSession, OpenSession, Query, Renew, Submit
from zactor.units import Duration
from zactor.values.secret import Secret

from .settings import EXPIRE_AFTER_NS, LISTEN, S3Settings


class Endpoint(Message[str]):
    """Ask a gateway for its URL."""


class Fail(Message[None]):
    """Let a gateway fail its next requests, to test a client. `call`: only those such as `PutObject`."""

    times: int = 1
    call: str = ""
    code: str = "InternalError"


class Attend(Message[None]):
    """A timer message: wait for the news of the gateway."""


class S3Actor(Actor):
    """Serves a file system by the S3 protocol at `listen`. `files` is a link to its metadata server.

    `keys`: a file with the keys of clients; or `key_table`, a secret with the text of such a file. `certificate` and
    `private_key`: files for TLS. Other computers are served only with keys and TLS. `expire_after`: how long an upload
    may go without a new part. `origins`: pages in browsers that may use it. `domains`: names of the gateway beside
    `localhost`, before which clients put the bucket.
    """

    files: Refs[OpenSession | Submit | Query | Renew | EndSession] = link(follow=True)
    listen: str = LISTEN
    keys: Path | None = None
    certificate: Path | None = None
    private_key: Path | None = None
    expire_after: Duration = EXPIRE_AFTER_NS
    key_table: Secret | None = None
    origins: str | tuple[str, ...] = ()
    domains: str | tuple[str, ...] = ()

    needs_own_process: ClassVar[bool] = True
    secret_files: ClassVar[tuple[str, ...]] = ("keys", "certificate", "private_key")
    __zactor_extra__ = "s3"

    @classmethod
    def check_config(cls, placed: NodeConfig) -> Iterator[tuple[str, str]]:
        """Refuse an address that is not safe, and other settings with which the gateway would not start."""
        return S3Settings(**placed.settings).errors()

    async def on_start(self) -> None:
        """Begin to serve. Raises `UserError`."""
        from .serving import Running  # other nodes of the file system need none of it

        self._url, self._served, self._refused = "", 0, 0
        self._running = Running(S3Settings(*(getattr(self, name) for name in S3Settings.__struct_fields__)))
        self._url = await self.call(self._running.start, [each.name for each in self.files])
        self.log.info("door_opened", url=self._url)
        self.after(0.0, Attend())

    def on_stop(self) -> None:
        """End the gateway."""
        self._running.stop()

    def status(self) -> str:
        """Show the URL and the counts of requests."""
        return f"{self._url}, requests: {self._served}, refused: {self._refused}"

    @on(interleave=True)
    async def attend(self, message: Attend) -> None:
        """Log the events of the gateway."""
        self._served, self._refused, events = await self.call(self._running.news)
        for level, event, fields in events:
            getattr(self.log, level)(event, **fields)
        self.after(0.0, message)

    @on
    async def link_changed(self, change: LinkChanged) -> None:
        """Let the gateway use the present replicas of the metadata server."""
        await self.call(self._running.follow, [each.name for each in change.targets])

    @on
    def endpoint(self, message: Endpoint) -> str:  # noqa: ARG002
        """Answer with the URL."""
        return self._url

    @on
    async def fail(self, message: Fail) -> None:
        """Let the next requests fail."""
        await self.call(self._running.fail, message.times, message.call, message.code)
