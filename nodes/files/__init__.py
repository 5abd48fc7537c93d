"""Files in chunks, each on several servers; a metadata server knows which. Begin with `messages` and `namespace`."""

from __future__ import annotations

from zactor.actor import Actor

from .chunkserver.actor import FileServer
from .metaserver.actor import Metadata
from .s3.actor import S3Actor
from .workload import FilesWorkload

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
