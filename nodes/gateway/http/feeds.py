"""A feed as server-sent events: `GET /v1/chats:17/feed`.

An `EventSource` connects again whenever a stream ends, and gives up for ever at any status but 200 (HTML 9.2.3). Plain
HTTP would get both cases wrong: the browser would ask for an ended run for ever, and leave at a 503 during a restart.

- The last event of a feed has an id that ends with `END`, and a request with such an id gets 204.
- An `EventSource` gets a temporary error as an event, after the status 200: see `WebRequest.refuse`.
- A page cannot read a status, so an `EventSource` also gets a wrong offset and a missing run as events.
"""

from __future__ import annotations

import asyncio
import contextlib
import re

from zactor.errors import Corrupt, Forbidden, Refused
from zactor.kernel.contracts.outputs import rendered
from zactor.servers.stateful_routes import FEED_ROUTES, ServedItem, ServedPage
from zactor.values.wire.plain import PLAIN

from ..errors import invalid
from ..exposure import FEED
from ..service import GatewayService
from .admission import Query
from .problems import on_one_line, to_json
from .requests import FIRST_ITEM_S, WebRequest

END = "-end"

EVENT_ID = f"^[0-9]{{1,18}}({END})?$"

_RETRY = b"retry: 1000\n\n"
"""Tells a browser to connect again after one second. Chromium would wait for three."""

_RETRY_WHEN_PARKED = b"retry: 10000\n\n"
"""Tells a browser to connect again after ten seconds, since a parked run waits for a person."""


async def serve_feed(service: GatewayService, request: WebRequest, address: str, query: Query) -> None:
    """Send the items of a feed until its end. Raises `GatewayError` and `Failure`."""
    feeds = FEED_ROUTES.get("a feed")
    exchange = request.exchange
    last_id = _last_id(request, query)
    if last_id.endswith(END):
        await request.answer(204, b"cache-control: no-store\r\n")
        return
    after = int(last_id) if last_id else None
    request.last_id = last_id.encode()
    request.reconnects = b"text/event-stream" in request.headers.get(b"accept", b"").lower()
    late = asyncio.get_running_loop().call_later(FIRST_ITEM_S, request.send_events, _RETRY)
    has_read = bool(after)
    try:
        async with contextlib.aclosing(feeds.pages(service.client, address, after)) as pages:
            async for page in pages:
                has_read = True
                if not exchange.has_begun:
                    late.cancel()
                    request.send_events(_RETRY)
                if request.scope["method"] == "HEAD":
                    break
                if page.items:
                    after = page.items[-1].offset
                    exchange.push(_events_of(page))
                if exchange.is_full:  # the items wait in the feed meanwhile
                    await exchange.drained()
    except feeds.parked:
        request.send_events(_RETRY_WHEN_PARKED)
        raise
    except Refused as refusal:
        with_status = Forbidden if request.reconnects else (feeds.wrong_offset, feeds.absent, Forbidden)
        if isinstance(refusal, Corrupt) or (isinstance(refusal, with_status) and not exchange.has_begun):
            raise
        if isinstance(refusal, feeds.absent) and not has_read:  # the run may still be started
            request.send_events(_RETRY)
        else:
            request.send_events(_id_of_end(after))  # the first line of the event `error`
        raise
    finally:
        late.cancel()
    exchange.finish(_id_of_end(after) + b"event: end\ndata: {}\n\n")


def _last_id(request: WebRequest, query: Query) -> str:
    """Return the id after which the caller reads, or "". The header wins: a browser repeats its first address."""
    for name in sorted(query.keys() - {"after", "access_token"}):
        raise invalid(FEED, (name[:100],), "unknown parameter; a feed accepts only `after`")
    written = {
        "Last-Event-ID": request.headers.get(b"last-event-id", b"").decode("latin-1").strip(),
        "after": ",".join(query.get("after", ())),
    }
    for name, text in written.items():
        if text and not re.fullmatch(EVENT_ID, text):
            raise invalid(
                FEED,
                (name,),
                "expected an offset at which to resume the feed (the `id` of the last event that you received); "
                f"found {text[:40]!r}",
            )
    return written["Last-Event-ID"] or written["after"]


def _id_of_end(after: int | None) -> bytes:
    return f"id: {after or 0}{END}\n".encode()


def _events_of(page: ServedPage) -> bytes:
    """Return a page of a feed's items as server-sent events, cached on the page, which several readers may share."""
    events: bytes | None = vars(page).get("events")
    if events is None:
        events = on_one_line(b"".join(map(_event_of, page.items)))
        vars(page)["events"] = events
    return events


def _is_flat(fields: dict[object, object]) -> bool:
    return PLAIN.issuperset(map(type, fields.values())) and set(map(type, fields)) == {str}


def _event_of(item: ServedItem) -> bytes:
    """Return an item of a feed as a server-sent event. JSON has no line break, so no text can begin another event."""
    value = item.plain()
    if value.__class__ is not dict or not _is_flat(value):  # `rendered` would be a sixth of the gateway's work
        value = rendered(value)
    if item.sort == "item":
        return b"id: %d\ndata: %b\n\n" % (item.offset, to_json({"type": item.class_name(), "item": value}))
    return b"id: %d\nevent: %b\ndata: %b\n\n" % (item.offset, item.sort.encode(), to_json(value))
