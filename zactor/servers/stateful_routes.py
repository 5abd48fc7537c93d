"""The seams for those requests of a gateway that only durable actors, entities and workflows serve.

A gateway keeps its own protocol, such as HTTP. It asks these seams when such a request comes, so a gateway in front of
plain actors never imports the platform.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Sequence
from typing import TYPE_CHECKING, Any, Protocol

import msgspec

from zactor.clients.aio import AsyncClient
from zactor.errors import Refused
from zactor.message import Message
from zactor.seams import Seam

if TYPE_CHECKING:
    from zactor import IdempotencyKey

OWN_PREFIX = "zactor."
"""The start of the wire names of the messages that zactor adds to the contract of a node."""


class DurableRequests(msgspec.Struct, frozen=True):
    """Builds requests for durable nodes and workflows."""

    idempotency_key: Callable[[str, str, bytes], IdempotencyKey]
    """Returns an idempotency key from its text, its scope and the fingerprint of the request."""
    start_of: Callable[[Message[Any]], Message[Any]]
    """Returns the message that starts a run with this first message, and does not wait for the result."""
    hide_errors: Callable[[str, Any], None]
    """Takes the wire name of a message and its plain answer. Replaces the texts that are not for a gateway's caller."""


DURABLE_REQUESTS: Seam[DurableRequests] = Seam("durable_requests")


class ServedItem(Protocol):
    """An item of a feed, for a gateway that lacks the item's class."""

    @property
    def offset(self) -> int:
        """The place of the item in its feed."""

    @property
    def sort(self) -> str:
        """The word "item" for an item of the user, and else the name of the event."""

    def plain(self) -> Any:
        """Return the item as dicts and lists."""

    def class_name(self) -> str:
        """Return the name of the item's class."""


class ServedPage(Protocol):
    """The next items of a feed. Readers at the same offset get the same object, and may cache in its `__dict__`."""

    @property
    def items(self) -> Sequence[ServedItem]:
        """The items, in the order of their offsets."""


class FeedRoutes(msgspec.Struct, frozen=True):
    """Reads feeds for a gateway, and names the refusals with which the reading can end."""

    pages: Callable[[AsyncClient, str, int | None], AsyncGenerator[ServedPage]]
    """Yields the pages of the feed at an address, after an offset. The first page comes at once, and may be empty."""
    parked: type[Refused]
    """The run waits for a person. Its feed goes on after a retry."""
    absent: type[Refused]
    """The key has no run or entity."""
    wrong_offset: type[Refused]


FEED_ROUTES: Seam[FeedRoutes] = Seam("feed_routes")
