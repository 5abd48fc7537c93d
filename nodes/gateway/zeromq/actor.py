"""The node `gateway.zeromq`."""

from __future__ import annotations

import re
from collections.abc import Iterator

from zactor.actor import NodeConfig
from zactor.errors import UserError
from zactor.units import is_loopback

from ..actor import GatewayActor, Serve

LISTEN = "tcp://127.0.0.1:5555"

_ADDRESS = re.compile(r"(?:tcp://)?(?:\[([0-9a-fA-F:.]+)\]|([\w.*-]+)):([0-9]{1,5}|\*)")


class ZeroMQGateway(GatewayActor):
    """Serves messages of the linked `nodes` over plain ZeroMQ and msgpack.

    `expose` names the messages, and `listen` is the address.

    `timeout` is how long the gateway waits for an answer, and for each item of a stream. `keys` says whether callers
    need CURVE and a key. By default they do if `listen` is not on loopback, or if a client key was ever made for the
    topology. Without keys, only your own user and root are served, and with `keys: false` all users of this computer.
    """

    listen: str = LISTEN
    keys: bool | None = None

    @classmethod
    def check_config(cls, placed: NodeConfig) -> Iterator[tuple[str, str]]:
        """Refuse wrong patterns, and an address that is not safe."""
        yield from super().check_config(placed)
        try:
            host, _ = host_and_port(placed.settings["listen"])
        except UserError as problem:
            yield "listen", str(problem)
        else:
            if placed.settings["keys"] is False and not is_loopback(host):
                yield "keys", f"other computers can reach {host}, so callers need keys: remove this setting"

    def server(self) -> Serve:
        """Return the ZeroMQ server. Raises `UserError`."""
        from .server import ZeroMQServer  # `zactor check` needs no socket

        host, port = host_and_port(self.listen)
        keys = self.keys if is_loopback(host) else True
        return lambda service, ready: ZeroMQServer(service, keys).run(host, port, ready)


def host_and_port(listen: str) -> tuple[str, int]:
    """Split the setting `listen` into host and port. `*` means all addresses, or any port. Raises `UserError`."""
    matched = _ADDRESS.fullmatch(listen.strip())
    port = 0 if matched is None else int(matched[3].replace("*", "0"))
    if matched is None or port > 65_535:
        raise UserError(f"expected a TCP address such as {LISTEN}, found {listen[:200]!r}")
    return matched[1] or matched[2].replace("*", "0.0.0.0"), port  # noqa: S104 - callers then need keys
