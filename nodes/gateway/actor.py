"""The base classes of the gateways' actors.

Each actor runs a server beside itself, and the server has its own client. So no request passes the mailbox or the
recording of the gateway.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from typing import TYPE_CHECKING, ClassVar, TypeAlias

from zactor.actor import Actor, LinkChanged, NodeConfig, link, on
from zactor.message import Message, Opaque, Refs
from zactor.units import Duration, Nanoseconds

from .exposure import Exposure

if TYPE_CHECKING:
    from zactor.servers.running import News, Ready, ServerReport

    from .service import GatewayService

Serve: TypeAlias = Callable[["GatewayService", "Ready"], Awaitable[None]]
"""The server of one protocol. It calls `ready` with its address, and runs until it is cancelled."""


class Endpoint(Message[str], idempotent=True):
    """Asks a gateway for its address."""


class ServerActor(Actor):
    """The base of an actor that runs the coroutine `serve` beside itself, and shows the server's counters."""

    __manual_page__ = "zactor/docs/framework/guides/gateways.md"
    needs_own_process: ClassVar[bool] = True

    async def serve(self, report: ServerReport, ready: Ready) -> None:
        """Listen, call `ready`, and serve until cancelled. Raises `UserError`."""
        raise NotImplementedError

    async def on_start(self) -> None:
        """Start the server, and follow its counters. Raises `UserError` if the server cannot listen."""
        from zactor.servers.running import RunningServer  # `zactor check` and `zactor kinds` need no client

        self._news: News = (0, 0, 0, {})
        self._address = ""
        self._running = RunningServer(self.serve)
        self._address = str(await self.call(self._running.start))
        if self._address:
            self.log.info("listening", address=self._address)
            self.then(self.call(self._running.news), self._on_news)

    def _on_news(self, news: News | None, error: Exception | None) -> None:
        if news is None:
            raise error or AssertionError("the call ended with neither a result nor an error")
        requests, refused, _, _ = news
        requests_before, refused_before, _, _ = self._news
        self.count("requests", requests - requests_before)
        self.count("refused", refused - refused_before)
        self._news = news
        self.then(self.call(self._running.news), self._on_news)

    async def on_stop(self) -> None:
        """Stop the server, after it has had time to finish its requests."""
        if self._address:
            await self.call(self._running.stop)

    def status(self) -> str:
        """Return the line for `zactor ps`: the address, and the counts of all, refused and open requests."""
        requests, refused, in_flight, _ = self._news
        return f"{self._address}, requests: {requests}, refused: {refused}, in flight: {in_flight}"

    def early_warnings(self, down: frozenset[str]) -> dict[str, str]:  # noqa: ARG002
        """Return the server's last reported warnings, such as a pattern in `expose` that names no message."""
        _, _, _, warnings = self._news
        return warnings

    @on
    def endpoint(self, message: Endpoint) -> str:  # noqa: ARG002
        """Answer with the address at which the gateway listens."""
        return self._address


class GatewayActor(ServerActor):
    """The base of a gateway that serves the messages in `expose`, of its linked `nodes`. `timeout` limits an ask."""

    nodes: Refs[Opaque] = link(follow=True)
    expose: str | tuple[str, ...] = ()
    timeout: Duration = Nanoseconds(60 * 10**9)

    addresses_entities: ClassVar[tuple[str, ...]] = ("nodes",)  # requests bring the keys, so this link needs none

    @classmethod
    def check_config(cls, placed: NodeConfig) -> Iterator[tuple[str, str]]:
        """Refuse a gateway that would serve nothing, and patterns for nodes that are not linked."""
        for error in Exposure(placed.settings["expose"]).errors(placed.links["nodes"]):
            yield "expose", error
        if placed.settings["timeout"] < 10**6:
            yield "timeout", "expected at least 1ms"

    def server(self) -> Serve:
        """Return the server of this gateway's protocol. Raises `UserError`."""
        raise NotImplementedError

    async def serve(self, report: ServerReport, ready: Ready) -> None:
        """Run this gateway's server, such as that for HTTP, with a `GatewayService` that asks the linked nodes."""
        from zactor.servers import sidecar

        from .service import GatewayService

        server = self.server()
        async with sidecar.gateway_client() as client:
            linked = [each.name for each in self.nodes]
            service = GatewayService(client, linked, Exposure(self.expose), self.timeout / 1e9, report)
            with service.following():
                await server(service, ready)

    @on
    async def relink(self, message: LinkChanged) -> None:
        """Serve the replicas that the nodes have now."""
        await self.call(self._running.relink, [each.name for each in message.targets])
