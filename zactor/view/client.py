"""The client by which the viewer asks a topology."""

from __future__ import annotations

from zactor.clients.topology_client import TopologyClient
from zactor.debug.request.listing import VIEWER


class ViewerClient(TopologyClient):
    """A client whose name tells the readers of recordings to leave its messages out."""

    _name_prefix = VIEWER
