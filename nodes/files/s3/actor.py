"""The node `files.s3`: an actor that runs an S3 gateway beside itself, and writes the gateway's events to its log."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import ClassVar

from zactor.actor import Actor, LinkChanged, NodeConfig, link, on
from zactor.message import Message, Refs
from zactor.replication.messages import EndSession, OpenSession, Query, Renew, Submit
from zactor.units import Duration
from zactor.values.secrets.secret import Secret

from .settings import EXPIRE_AFTER_NS, LISTEN, S3Settings


class Endpoint(Message[str]):
    """Ask an S3 gateway for the URL at which it listens."""


class Fail(Message[None]):
    """Let an S3 gateway answer its next `times` requests with the error `code`, to test a client.

    With `call`, such as `PutObject`, only requests of that call fail.
    """

    times: int = 1
    call: str = ""
    code: str = "InternalError"


class Attend(Message[None]):
    """The actor's message to itself: wait for the gateway's next events and counts."""


class S3Actor(Actor):
    """Serves a file system by the S3 protocol at `listen`. `files` is a link to its metadata server.

    `keys`: a file with the access keys of clients. `key_table`: a secret with the text of such a file. `certificate`
    and `private_key`: files for TLS. Other computers are served only with keys and TLS. `expire_after`: the time
    without a new part after which a multipart upload is removed. `origins`: the web pages that may use the gateway.
    `domains`: the gateway's host names besides `localhost`, for addresses such as `BUCKET.DOMAIN`. `all_users`:
    without keys, also serve the other users of this computer.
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
    all_users: bool = False

    needs_own_process: ClassVar[bool] = True
    secret_files: ClassVar[tuple[str, ...]] = ("keys", "certificate", "private_key")
    __zactor_extra__ = "s3"

    @classmethod
    def check_config(cls, placed: NodeConfig) -> Iterator[tuple[str, str]]:
        """Yield the errors in the settings, such as an address for other computers without keys and TLS."""
        return S3Settings(**placed.settings).errors()

    async def on_start(self) -> None:
        """Start the gateway, and log its URL. Raises `UserError` if the gateway cannot start."""
        from .serving import Running  # imported late: the other nodes of a file system need no HTTP server

        self._url = ""
        self._served = 0
        self._refused = 0
        self._running = Running(S3Settings(*(getattr(self, name) for name in S3Settings.__struct_fields__)))
        self._url = await self.call(self._running.start, [each.name for each in self.files])
        self.log.info("door_opened", url=self._url)
        self.after(0.0, Attend())

    def on_stop(self) -> None:
        """Stop the gateway, which closes its port."""
        self._running.stop()

    def status(self) -> str:
        """Return the line for `zactor ps`: the URL, and the numbers of all requests and of refused requests."""
        return f"{self._url}, requests: {self._served}, refused: {self._refused}"

    @on(interleave=True)
    async def attend(self, message: Attend) -> None:
        """Wait for the gateway's next events and counts, log the events, and wait again."""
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
        """Answer with the URL at which the gateway listens."""
        return self._url

    @on
    async def fail(self, message: Fail) -> None:
        """Tell the gateway to answer its next requests with an error, for a test."""
        await self.call(self._running.fail, message.times, message.call, message.code)
