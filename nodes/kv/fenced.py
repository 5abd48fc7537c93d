"""An example of a resource that a lock protects with fencing tokens (Burrows, "The Chubby lock service", 2006).

A lock's holder may be paused until its lease has expired, and then write while another client holds the lock. So each
write has the lock's fencing token (`Lock.token`), and the resource refuses a token below the highest that it has seen.
"""

from __future__ import annotations

from zactor.actor import Actor, on
from zactor.errors import DiskFull, Refused
from zactor.message import Message

HIGHEST = "highest"
"""The name of the file with the highest token."""


class Guard(Message[bool]):
    """Writes `value` with a fencing token. The answer is False if a write with a higher token came before."""

    token: int
    value: str


class Fenced(Actor):
    """A resource with a single value, which refuses writes with an outdated fencing token."""

    value = ""
    _highest = 0

    async def on_start(self) -> None:
        """Load the highest token that was ever seen here."""
        self._highest = int.from_bytes(await self.disk.read(HIGHEST), "big")

    @on
    async def guard(self, message: Guard) -> bool:
        """Accept a write unless its token is outdated. Raises `Refused` when the disk is full."""
        if message.token < self._highest:
            return False
        if message.token > self._highest:
            # The token is durable before the answer. If a crash lost the token, a lower token would be accepted.
            try:
                await self.disk.replace(HIGHEST, message.token.to_bytes(8, "big"))
            except DiskFull as error:
                raise Refused(f"the node {self.ref.name} cannot store the fencing token: {error}") from error
            self._highest = message.token
        self.value = message.value
        return True
