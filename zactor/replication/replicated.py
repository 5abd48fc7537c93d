"""The type of a link to a replicated service, such as the file system, the key-value store or a state machine."""

from __future__ import annotations

from typing import TypeAlias

from zactor.message import Refs
from zactor.replication.messages import EndSession, OpenSession, Query, Renew, Submit

Replicated: TypeAlias = Refs[Submit | Query | OpenSession | Renew | EndSession]
"""All replicas of one service. An actor gives them to a client: `FilesClient(self, self.files)`."""
