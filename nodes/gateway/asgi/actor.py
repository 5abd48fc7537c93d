"""The node `gateway.asgi`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractAsyncContextManager
from typing import TYPE_CHECKING, Any, ClassVar

from zactor.actor import NodeConfig, link
from zactor.errors import UserError
from zactor.message import Opaque, Refs
from zactor.topology.plugins import registry
from zactor.topology.plugins.libraries import require_libraries

from ..actor import ServerActor
from ..http.settings import WebSettings
from .settings import ProxySettings, interface_of, proxy_errors, trusted_proxies

if TYPE_CHECKING:
    from zactor.clients.aio import AsyncClient
    from zactor.servers.running import Ready, ServerReport


class AsgiGateway(WebSettings, ServerActor):
    """Runs the ASGI application `app`, such as `./web.py:app`, at `listen`. Its client is `request.state.zactor`.

    `nodes` links to the nodes that must start before the app and stop after it. `root_path` is the prefix that a proxy
    removes from each path. `forwarded_allow_ips` lists the proxies whose `X-Forwarded-For` and `X-Forwarded-Proto`
    headers are trusted; by default those on loopback. `zactor help gateways` has the other settings.
    """

    app: str
    nodes: Refs[Opaque] = link(follow=True)
    root_path: str = ""
    forwarded_allow_ips: str | tuple[str, ...] | None = None

    addresses_entities: ClassVar[tuple[str, ...]] = ("nodes",)  # the app brings the keys, so this link needs none
    __zactor_extra__ = "http"

    @classmethod
    def check_config(cls, placed: NodeConfig) -> Iterator[tuple[str, str]]:
        """Refuse an app that cannot be imported, and an address that is not safe."""
        try:
            interface_of(application_of(placed.settings["app"]))
        except UserError as problem:
            yield "app", str(problem)
        yield from proxy_errors(placed.settings["root_path"], placed.settings["forwarded_allow_ips"])
        yield from WebSettings.among(placed.settings).errors(checks_own_rights=True)

    @classmethod
    def _import_code(cls, settings: dict[str, Any]) -> None:
        """Import the app, for the check before a restart. Raises `UserError`."""
        application_of(settings["app"])

    async def serve(self, report: ServerReport, ready: Ready) -> None:
        """Run the app until cancelled. Raises `UserError`."""
        require_libraries("this gateway", "http")
        from .server import serve_application

        await serve_application(application_of(self.app), self, self._proxy(), report, ready)

    def _on_stage(self, client: AsyncClient) -> AbstractAsyncContextManager[Any]:
        """Return a context in which the app runs for `Stage.asgi`. Raises `UserError`."""
        require_libraries("this gateway", "http")
        from .staged import staged_application

        return staged_application(application_of(self.app), self._proxy(), client)

    def _proxy(self) -> ProxySettings:
        return ProxySettings(self.root_path.rstrip("/"), trusted_proxies(self.forwarded_allow_ips))


def application_of(name: str) -> Any:
    """Import `./file.py:app` or `module:app`. Raises `UserError`."""
    if registry.is_file(name):
        return registry.class_beside(name, "ASGI application", callable)
    module, _, attribute = name.partition(":")
    hint = f"for a file beside the topology write ./{module.replace('.', '/')}.py:{attribute or 'app'}"
    try:
        found = registry.load(name, None)
    except UserError as problem:
        cause = problem.__cause__
        is_missing = isinstance(cause, ModuleNotFoundError) and f"{module}.".startswith(f"{cause.name}.")
        raise UserError(f"{problem}; {hint}" if is_missing or not attribute else str(problem)) from None
    if not callable(found):
        raise UserError(f"{name} is not an ASGI application")
    registry.note_named(module)
    return found
