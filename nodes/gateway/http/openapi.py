"""The OpenAPI 3.1 document of a gateway, made from the contracts of its nodes."""

from __future__ import annotations

import re
from typing import Any

from zactor.kernel.contracts.schemas import Definitions
from zactor.message import KEY_SIZE_MAX
from zactor.servers.sidecar import Rights
from zactor.topics import PATTERN_LENGTH_MAX

from ..catalog import MessageRoute
from ..exposure import FEED
from ..service import GatewayService
from .feeds import EVENT_ID
from .problems import PROBLEM_JSON

_TEXT = {"type": "string"}
_PROBLEM = {
    "description": "An error, as RFC 9457 describes it.",
    "type": "object",
    "properties": {
        "type": _TEXT,
        "title": _TEXT,
        "status": {"type": "integer"},
        "error": _TEXT | {"description": "The name of the error, such as Overloaded or that of a subclass of Refused."},
        "detail": _TEXT,
        "path": _TEXT | {"description": "The wrong field, such as items[2].count."},
        "message_id": _TEXT | {"description": "The id for `zactor trace`."},
    },
    "required": ["type", "title", "status", "error", "detail"],
}
_STATUSES = {
    400: "The request is malformed.",
    401: "The request has no valid token.",
    403: "The caller does not have this right.",
    404: "This message is not served.",
    408: "The body came too slowly.",
    409: "The handler has refused the request.",
    413: "The request is too large.",
    415: "The body is not declared as JSON.",
    422: "A field is wrong, missing or unknown.",
    500: "The handler has failed.",
    502: "The node was lost. The request may have been handled.",
    503: "The request was not handled, and may be repeated.",
    504: "The time is over. The request may have been handled.",
}
_OF_TOPICS = (400, 401, 403, 404, 422, 503)
_MESSAGE_ID = {"Zactor-Message-Id": {"description": "The id for `zactor trace`.", "schema": _TEXT}}
_PREFER = {
    "name": "Prefer",
    "in": "header",
    "description": "With `respond-async` the answer is 202, without the result.",
    "schema": _TEXT,
}
_KEY = "A repeated request with the same header `Idempotency-Key` gets the first answer, for 24 hours."
"""No parameter describes that header: a key is valid only if no other body had it, which a schema cannot express."""

_ENTITY = {
    "name": "key",
    "in": "path",
    "required": True,
    "description": f"The key of the entity: any text of 1 to {KEY_SIZE_MAX} bytes, percent-encoded.",
    "schema": _TEXT | {"minLength": 1, "maxLength": KEY_SIZE_MAX},
}
_PATTERN = {
    "name": "key",
    "in": "query",
    "description": "Only messages whose key is like this pattern: `*` is any text, `?` one character.",
    "schema": _TEXT | {"maxLength": PATTERN_LENGTH_MAX, "default": "*"},
}
_AFTER = {
    "name": "after",
    "in": "query",
    "description": "The `id` of the last event that the caller has. Without it, the feed begins at its oldest item.",
    "schema": _TEXT | {"pattern": f"^$|{EVENT_ID}"},
}
_LAST_EVENT_ID = _AFTER | {"name": "Last-Event-ID", "in": "header", "description": "As `after`, which it overrides."}
_FEED_ITEM = {
    "type": "object",
    "properties": {"type": _TEXT | {"description": "The name of the item's class."}, "item": {}},
    "required": ["type", "item"],
}
_FEED_ANSWERS = {
    "200": {
        "description": (
            "An event for each item, with its offset as `id`. An event `reset` withdraws the items within its "
            "`ranges` of offsets. An event `missed` has the `count` of dropped items. The last event is `end` or "
            "`error`."
        ),
        "content": {"text/event-stream": {"schema": _TEXT, "x-data-schema": _FEED_ITEM}},
    },
    "204": {"description": "The caller has already received the last event."},
}


def _may_post(rights: Rights, route: MessageRoute) -> bool:
    return rights.allow(rights.needed_for(route.contract.wire, "ask"), route.node) or rights.allow("tell", route.node)


def document(service: GatewayService, rights: Rights | None) -> dict[str, Any]:
    """Return the OpenAPI document of the routes that these rights allow. None means that no token is needed."""
    catalog = service.catalog
    writer = _OperationWriter(service, has_tokens=rights is not None)
    paths: dict[str, dict[str, Any]] = {}
    for (node, name), route in sorted(catalog.routes.items()):
        is_allowed = rights is None or _may_post(rights, route)
        if is_allowed and name == route.name:  # a former name of the message is served, and not listed
            address = f"{node}:{{key}}" if service.is_keyed(route) else node
            paths.setdefault(f"/v1/{address}/{name}", {})["post"] = writer.post(route)
    for (node, name), route in sorted(catalog.topics.items()):
        if rights is None or rights.allow("watch", node):
            paths.setdefault(f"/v1/{node}/{name}", {})["get"] = writer.get(route)
    for node in sorted(filter(catalog.serves_feed, catalog.linked)):
        if rights is None or rights.allow("watch", node):
            is_keyed = service.client.book.sharded.get(node, False)
            address = f"{node}:{{key}}" if is_keyed else node
            paths.setdefault(f"/v1/{address}/{FEED}", {})["get"] = writer.feed(node, is_keyed=is_keyed)
    found: dict[str, Any] = {
        "openapi": "3.1.0",
        "info": {"title": service.client.gateway_name, "version": "1"},
        "paths": paths,
        "components": {"schemas": writer.definitions.schemas},
    }
    if rights is not None:
        found["components"]["securitySchemes"] = {"token": {"type": "http", "scheme": "bearer"}}
        found["security"] = [{"token": []}]
    return found


class _OperationWriter:
    """Writes the OpenAPI operation of each route, and collects the schemas that the operations refer to."""

    def __init__(self, service: GatewayService, *, has_tokens: bool) -> None:
        self.definitions = Definitions("#/components/schemas/")
        self._service = service
        self._has_tokens = has_tokens
        self._problem = self.definitions.absorb({"$ref": "#/$defs/Problem", "$defs": {"Problem": _PROBLEM}})
        self._ids = Definitions()  # has no schemas: it only keeps each `operationId` unique

    def post(self, route: MessageRoute) -> dict[str, Any]:
        contract = route.contract
        body = {"application/json": {"schema": self.definitions.absorb(contract.fields)}}
        is_needed = bool(contract.definition["required"])
        answers: dict[str, Any] = {}
        about = self._about(route, "")
        parameters = []
        if contract.is_stream:
            answers["200"] = self._events(route, "An event for each item. The last event is `end` or `error`.")
        else:
            if contract.output is None:
                answers["204"] = {"description": "The message was handled."}
            else:
                content = {"application/json": {"schema": self.definitions.absorb(contract.output, "Output")}}
                answers["200"] = {"description": "The answer.", "content": content}
            is_durable = self._service.is_durable(route)
            answers["202"] = {"description": "The message is committed." if is_durable else "The message has arrived."}
            parameters = [_PREFER]
            if is_durable:
                about["description"] = f"{about.get('description', '')}\n\n{_KEY}".strip()
        chosen = {each.http_status for each in self._service.catalog.failures.values() if 400 <= each.http_status < 600}
        return about | {
            "parameters": [_ENTITY, *parameters] if self._service.is_keyed(route) else parameters,
            "requestBody": {"required": is_needed, "content": body},
            "responses": {status: each | {"headers": _MESSAGE_ID} for status, each in answers.items()}
            | self._problems({*_STATUSES, *chosen}),
        }

    def get(self, route: MessageRoute) -> dict[str, Any]:
        events = self._events(route, "An event for each published message. An event `missed` counts lost ones.")
        return self._about(route, "subscribe_") | {
            "parameters": [_PATTERN] if route.contract.has_key else [],
            "responses": {"200": events} | self._problems(set(_OF_TOPICS)),
        }

    def feed(self, node: str, *, is_keyed: bool) -> dict[str, object]:
        parameters = [_AFTER, _LAST_EVENT_ID]
        return {
            "operationId": self._ids.reserve(("follow_", node, FEED), f"follow_{node}".lower())[0],
            "tags": [node],
            "summary": "Follow the feed.",
            "parameters": [_ENTITY, *parameters] if is_keyed else parameters,
            "responses": _FEED_ANSWERS | self._problems({*_OF_TOPICS, 409, 500, 502, 504}),
        }

    def _about(self, route: MessageRoute, verb: str) -> dict[str, Any]:
        words = re.sub(r"(?<=[a-z0-9])(?=[A-Z])", "_", f"{verb}{route.node}_{route.name}").lower()
        operation_id = self._ids.reserve((verb, route.node, route.name), words)[0]
        about: dict[str, Any] = {"operationId": operation_id, "tags": [route.node]}
        summary, _, description = route.contract.about.partition("\n\n")
        if summary:
            about["summary"] = " ".join(summary.split())
        if description:
            about["description"] = description
        return about

    def _events(self, route: MessageRoute, about: str) -> dict[str, Any]:
        """Return the response for events. OpenAPI 3.1 has no place for the schema of their data."""
        item = self.definitions.absorb(route.contract.output or {"type": "null"}, "Output")
        return {"description": about, "content": {"text/event-stream": {"schema": _TEXT, "x-data-schema": item}}}

    def _problems(self, statuses: set[int]) -> dict[str, Any]:
        content = {PROBLEM_JSON: {"schema": self._problem}}
        return {
            # Any other status is the `http_status` of a user's refusal, so it gets the text of 409.
            str(status): {"description": _STATUSES.get(status, _STATUSES[409]), "content": content}
            for status in sorted(statuses)
            if status != 401 or self._has_tokens
        }
