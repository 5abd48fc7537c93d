"""The node `gateway.http`."""

from __future__ import annotations

from collections.abc import Iterator

from zactor.actor import NodeConfig
from zactor.topology.plugins.libraries import require_libraries

from ..actor import GatewayActor, Serve
from .settings import WebSettings


class HttpGateway(WebSettings, GatewayActor):
    """Serves messages of the linked `nodes` over HTTP. `expose` names the messages, and `listen` is the address.

    `timeout` is how long the gateway waits for an answer, and for each item of a stream. `zactor help gateways` has the
    other settings.
    """

    __zactor_extra__ = "http"

    @classmethod
    def check_config(cls, placed: NodeConfig) -> Iterator[tuple[str, str]]:
        """Refuse wrong patterns, and an address that is not safe."""
        yield from super().check_config(placed)
        yield from WebSettings.among(placed.settings).errors(checks_own_rights=False)

    def server(self) -> Serve:
        """Return the HTTP server. Raises `UserError` if its packages are not installed."""
        require_libraries("this gateway", "http")
        from .server import WebGateway

        return lambda service, ready: WebGateway(self, service).run(ready)
