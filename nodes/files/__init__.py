"""Files in chunks, each on several servers; a metadata server knows which. Begin with `messages` and `namespace`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from zactor import moved
from zactor.actor import Actor

from .chunkserver.actor import FileServer
from .metaserver.actor import Metadata
from .s3.actor import S3Actor
from .workload import FilesWorkload

if TYPE_CHECKING:
    from nodes.files.clients.client import FilesClient
    from nodes.files.clients.connect import AsyncFiles, Files
    from nodes.files.messages import AlreadyExists, NotFound

moved.lend_names(
    __name__,
    {
        "nodes.files.clients.client": "FilesClient",
        "nodes.files.clients.connect": "AsyncFiles Files",
        "nodes.files.messages": "AlreadyExists NotFound",
    },
)

__all__ = ["AlreadyExists", "AsyncFiles", "Files", "FilesClient", "NotFound"]

KINDS: dict[str, type[Actor]] = {
    "files.metadata": Metadata,
    "files.s3": S3Actor,
    "files.server": FileServer,
    "files.workload": FilesWorkload,
}
MACHINES = {"files.namespace": "nodes.files.metaserver.namespace:Namespace"}
INVARIANTS = {
    "files.is_sound": "nodes.files.invariants:IsSound",
    "files.keeps_copies": "nodes.files.invariants:KeepsCopies",
    "files.is_whole": "nodes.files.invariants:is_whole",
}
COMMANDS = {"fs": "nodes.files.cli:app"}

# Names of 0.1.0.
S3Door = S3Actor
