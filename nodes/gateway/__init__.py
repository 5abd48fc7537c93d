"""Gateways: programs without zactor ask actors by HTTP or by plain ZeroMQ, and a web app runs as a node."""

from __future__ import annotations

from zactor.actor import Actor

from .asgi.actor import AsgiGateway
from .http.actor import HttpGateway
from .zeromq.actor import ZeroMQGateway

KINDS: dict[str, type[Actor]] = {
    "gateway.http": HttpGateway,
    "gateway.asgi": AsgiGateway,
    "gateway.zeromq": ZeroMQGateway,
}
