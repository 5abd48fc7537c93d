"""The log of refused requests. A flood of wrong requests must not become a flood of events."""

from __future__ import annotations

import asyncio
from typing import Any

from zactor.servers import sidecar

from .errors import GatewayError

EVENTS_MAX = 20
"""The most refused requests that are logged in a second. The gateway's counter has all."""


class RefusalLog:
    """Writes the event `request_refused`, at most `EVENTS_MAX` times in a second."""

    def __init__(self) -> None:
        self._second = 0
        self._events_count = 0

    def count_refusal(self) -> bool:
        """Count a refusal, and return whether this second still has room for its event."""
        second = int(asyncio.get_running_loop().time())
        if second != self._second:
            self._second = second
            self._events_count = 0
        self._events_count += 1
        return self._events_count <= EVENTS_MAX

    def write(self, error: GatewayError, about: dict[str, Any], message_id: int = 0) -> None:
        """Log a refusal with the fields `about` its request. With a field `traceback`, the level is error."""
        fields = {"status": error.status, "error": error.name, "because": (error.cause or str(error))[:300], **about}
        sidecar.log("error" if "traceback" in fields else "warning", "request_refused", fields, message_id)
