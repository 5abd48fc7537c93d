"""The half of a gateway that knows no protocol: it finds routes, makes messages, asks nodes, and words errors.

A request goes through `route`, `message`, one of `ask`, `tell` and `stream`, and `plain`. Each step raises
`GatewayError` or a `Failure`; `problem` turns either into the error for the caller. `message_here` and `plain_here`
are the fast forms of `message` and `plain`: they ask no node, and so need no task.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import re
import traceback
from collections.abc import Awaitable, Collection, Iterator, Mapping, Sequence
from typing import Any, Literal

import msgspec

from zactor.errors import ActorStopped, AskTimeout, ConnectionLost, Failure, Overloaded, TooLarge, UserError
from zactor.kernel.contracts.inputs import WrongField, accepted
from zactor.kernel.contracts.model import AcceptFields, BodyFormat, RenderOutput, WireValue
from zactor.message import Opaque, check_key
from zactor.servers import sidecar
from zactor.servers.running import ServerReport
from zactor.servers.sidecar import GatewayClient, Layout, Right, Rights
from zactor.servers.stateful_routes import DURABLE_REQUESTS, OWN_PREFIX
from zactor.values.input.converting import lacks_whole_number
from zactor.values.secrets.secret import Secret
from zactor.values.texts.text import did_you_mean
from zactor.values.wire.codec import SCALARS, decode_any, encoded
from zactor.values.wire.notes import without_notes

from .bodies import bounded_json, check_json, too_large, unpacked
from .catalog import Catalog, MessageRoute
from .errors import GatewayError, RefusalLog, error_of, forbidden, invalid, unavailable
from .exposure import FEED, Exposure

EXACT_BYTES = 64 << 10
"""Up to this size a wrong body is read a second time, in Python, which gives a more helpful error."""

RESTART_PAUSE_S = 0.1

_NOT_FINITE = re.compile(rb"\xcb[\x7f\xff][\xf0-\xff]")
"""The beginning of NaN and of the infinities in msgpack."""


class GatewayService:
    """Serves the messages that `exposure` names at the `linked` actors. An ask may take `timeout_s`."""

    def __init__(
        self, client: GatewayClient, linked: Sequence[str], exposure: Exposure, timeout_s: float, report: ServerReport
    ) -> None:
        self.client = client
        self.timeout_s = timeout_s
        self.report = report
        self.count_request = sidecar.request_counter()
        self.catalog = Catalog(client, linked, exposure)
        self._refusals = RefusalLog()
        report.warnings = self._warnings
        report.relink = self._relink
        client.on_book(self.catalog.refresh)
        client.set_independent(True)

    @contextlib.contextmanager
    def following(self) -> Iterator[None]:
        """Keep the gateway's routes up to date with the linked nodes, within a `with`."""
        task = asyncio.create_task(self.catalog.follow())
        try:
            yield
        finally:
            task.cancel()

    @property
    def keys(self) -> Mapping[str, Rights]:
        """The rights of each client key and token. A revoked key has no rights."""
        return self.client.book.programs

    def _relink(self, linked: Sequence[str]) -> None:
        self.catalog.linked = tuple(linked)
        self.catalog.refresh()

    # --- routes
    def known_route(self, address: str, name: str) -> MessageRoute | None:
        """Return the route of a message without waiting, or None. Raises `GatewayError` for a wrong entity key."""
        route = self.catalog.routes.get((address.partition(":")[0], name))
        return None if route is None else self._addressed(route, address)

    async def route(self, address: str, name: str, right: Right = "ask", rights: Rights | None = None) -> MessageRoute:
        """Return the route of a message, or of a topic for the right `watch`. Raises `GatewayError`.

        `rights` are the caller's; None allows all. An unknown message waits until the nodes have given their contracts.
        """
        catalog = self.catalog
        node = address.partition(":")[0]
        if rights is not None and not rights.allow(right, node) and not rights.allow("read", node):
            raise forbidden(rights, right, node)
        route = (catalog.topics if right == "watch" else catalog.routes).get((node, name))
        if route is None and catalog.exposure.covers(node, name):
            await catalog.settled()
            route = (catalog.topics if right == "watch" else catalog.routes).get((node, name))
        if route is None:
            raise self._not_found(node, name, right, rights)
        if rights is not None and rights.may_read:
            check_read(route, right, rights)
        if right == "watch" and address != node:
            raise GatewayError(
                400,
                "BadRequest",
                f"cannot subscribe to an address with a key; subscribe to the whole node {node}, and filter its "
                "messages with the parameter `key`",
            )
        return route if right == "watch" else self._addressed(route, address)

    def _addressed(self, route: MessageRoute, address: str) -> MessageRoute:
        """Return the route to an entity, or to a node without keys. Raises `GatewayError` if the key does not fit."""
        is_keyed = self.is_keyed(route)
        if address == route.node and not is_keyed:
            return route
        _check_address(route.node, address, "a message", is_keyed=is_keyed)
        return route.to(address)

    def check_feed(self, address: str, rights: Rights | None) -> None:
        """Raise `GatewayError` unless a caller with these rights is served the feed of an entity or an actor."""
        node = address.partition(":")[0]
        if rights is not None and not rights.allow("watch", node):
            raise forbidden(rights, "watch", node)
        if not self.catalog.serves_feed(node):
            hint = (
                f"A feed is served only if its node is durable and the gateway's setting `expose` lists NODE.{FEED}, "
                "where NODE is the node's name. If the node has replicas, name one in the URL, as in NODE/0"
            )
            raise GatewayError(404, "NotFound", f"this gateway serves no feed of the node {node[:100]}. {hint}")
        _check_address(node, address, "a feed", is_keyed=self.client.book.sharded.get(node, False))

    def _not_found(self, node: str, name: str, right: Right, rights: Rights | None) -> GatewayError:
        """Return the error for an unknown route. Its hints name only messages that this caller may use."""
        catalog = self.catalog
        is_named = node in catalog.linked and catalog.exposure.covers(node, name)
        if is_named and not catalog.is_described(node):
            return unavailable(catalog.why_not_described(node))
        table = catalog.topics if right == "watch" else catalog.routes
        served = [(each, message) for each, message in table if rights is None or rights.concern(each)]
        replicas = [each for each, message in served if message == name and each.startswith(f"{node}/")]
        if is_named and (because := catalog.left_out(node, name)):
            hint = f" This message is not exposed, since {because}."
        elif replicas:
            hint = f" Name one of its replicas, such as {replicas[0]}."
        else:
            keyed = {} if right == "watch" else self.client.book.sharded
            paths = [f"{each}{':KEY' if keyed.get(each) else ''}/{other}" for each, other in served]
            hint = did_you_mean(f"{node}/{name}", paths)
        return GatewayError(404, "NotFound", f"this gateway does not serve {name[:100]} at {node[:100]}.{hint}")

    def _warnings(self) -> dict[str, str]:
        texts = []
        for pattern, node in self.catalog.unmatched():
            name = pattern.rpartition(".")[2]
            known = self.catalog.names_at(node)
            because = self.catalog.left_out(node, name)
            hint = f" The message is left out, since {because}" if because else did_you_mean(name, known)
            texts.append(
                f"{pattern} serves nothing.{hint or ' The messages of the node are: ' + (', '.join(known) or 'none')}"
            )
        return {"nothing_exposed": "; ".join(texts)} if texts else {}

    # --- messages
    async def message(self, route: MessageRoute, body: Any, form: BodyFormat | Literal["plain"]) -> Opaque:
        """Check a caller's body, and return the encoded message for the node. Raises `GatewayError`.

        `form` is "json", "msgpack", or "plain" for a value that `unpacked` has returned. If the route has no `mirror`,
        a process of the node is asked to check the fields.
        """
        if form == "json":
            body = bounded_json(body)
        elif form == "msgpack":
            body = unpacked(body)
        if route.decode_json is not None:
            return self.message_here(route, body, form)
        if form == "json":
            check_json(body)
        made = await self._accepted_by_node(route, body if form == "json" else encoded(body), form)
        return _message_of(route, made.body, made.blobs, made.layout and Layout(*made.layout))

    def message_here(self, route: MessageRoute, body: Any, form: str) -> Opaque:
        """Build a message from a caller's body by the route's schema, without asking the node.

        The route must have a `mirror`, and the body's limits were checked.
        """
        assert route.decode_json is not None
        try:
            if form == "json":
                fields = route.decode_json(body)
            else:
                fields = msgspec.convert(body, route.mirror, builtin_types=(bytes,))
        except (msgspec.DecodeError, UnicodeError, RecursionError) as problem:
            fields = _read_again(route, body, form, problem)  # raises, unless the slower decoder accepts the body
        content = encoded(msgspec.structs.astuple(fields))
        if form != "json" and _NOT_FINITE.search(content):  # JSON has no such numbers
            _accepted_here(route, encoded(body), form)  # raises, unless the number is a default or only looks like one
        return _message_of(route, content, (), route.layout)

    async def _accepted_by_node(self, route: MessageRoute, content: bytes, form: str) -> WireValue:
        query = AcceptFields(node="", message=route.name, format="json" if form == "json" else "msgpack")
        # As a `Secret`, the body stays out of recordings. latin-1 turns any bytes into text and back.
        given = {"secret": Secret(content.decode("latin-1"))} if route.contract.holds_secret else {"content": content}
        self._check_running(route)
        try:
            result = await self._query(route, msgspec.structs.replace(query, **given))  # type: ignore[type-var]
        except TooLarge:
            raise too_large() from None
        except (ActorStopped, AskTimeout, ConnectionLost):
            raise unavailable(
                f"the gateway asked the node {route.kind_at} to validate the fields of this request, but got no answer"
            ) from None
        if result.message is None:
            raise invalid(route.name, result.path, result.because)
        return result.message  # type: ignore[no-any-return]

    async def _query(self, route: MessageRoute, query: Any) -> Any:
        """Ask a process that has the message's class. If a durable node is restarting, wait and ask again."""
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + self.timeout_s
        while True:
            try:
                return await self.catalog.queries.ask(
                    self.catalog.nodes_with_class(route), query, deadline_s - loop.time()
                )
            except (ActorStopped, ConnectionLost):
                if not self.is_durable(route) or loop.time() + RESTART_PAUSE_S >= deadline_s:
                    raise
            await asyncio.sleep(RESTART_PAUSE_S)

    # --- requests
    def is_durable(self, route: MessageRoute) -> bool:
        book = self.client.book
        return route.node in book.sharded or route.node in book.durable

    def is_keyed(self, route: MessageRoute) -> bool:
        return self.client.book.sharded.get(route.node, False)

    def ask(
        self, route: MessageRoute, message: Any, key: str | None = None, owner: str = "", body: bytes = b""
    ) -> tuple[int, Awaitable[Opaque]]:
        """Ask the node. Return the id of the message and the future of its answer, whose `cancel` ends the handler.

        `key` is an idempotency key. It belongs to `owner`, the name of the caller's key or token, and `body` is the
        fingerprint of the request.
        """
        self._check_running(route)
        message_id = self.client.last_id + 1  # the router may send further messages for it
        try:
            if key is None:
                answer = self.client.ask(route.address, message, self.timeout_s)
            else:
                answer = self.client.ask_once(route.address, message, self.timeout_s, key, owner, body)
        except TooLarge:
            raise too_large() from None
        return message_id if route.node in self.client.book.sharded else self.client.last_id, answer

    def tell(
        self, route: MessageRoute, message: Opaque, key: str | None = None, owner: str = "", body: bytes = b""
    ) -> tuple[int, Awaitable[object]]:
        """Tell the node. Return the id of the message, and an awaitable that ends when the message has arrived.

        A durable node must have handled the message. A pool must have accepted it, or raises `Overloaded`.

        A message that begins a workflow only starts the run. Raises `GatewayError` if the node is stopped.
        """
        # an ask would wait for the run's end; the run's key makes a start idempotent
        if self.catalog.starts_run(route):
            return self.ask(route, DURABLE_REQUESTS.get("a workflow").start_of(message))
        if self.is_durable(route) or (key is not None and not message.is_idempotent):
            return self.ask(route, message, key, owner, body)
        self._check_running(route)
        try:
            if self.catalog.is_pooled(route):
                accepted = self.client.offer(route.node, message, self.timeout_s)
                return self.client.last_id, accepted
            sent = self.client.send(route.node, message, min(self.timeout_s, 1.0))
        except TooLarge:
            raise too_large() from None
        return self.client.last_id, self._arrival(route, sent)

    async def _arrival(self, route: MessageRoute, sent: Awaitable[None]) -> None:
        await sent
        try:  # `sent` does not prove the arrival
            await self.client.taken(self.client.book.nodes[route.node], self.timeout_s)
        except (Overloaded, ConnectionLost) as error:  # these may deny the question, but not the message
            raise ConnectionLost(f"the message was sent, but its arrival is not confirmed: {error}") from error

    def stream(self, route: MessageRoute, message: Opaque) -> tuple[int, Any]:
        """Begin a stream. Return the id of the message, and the reader of its items."""
        self._check_running(route)
        client: Any = self.client
        try:
            reader = client.stream(route.node, message, self.timeout_s)
        except TooLarge:
            raise too_large() from None
        sidecar.leave_reader_to_server(reader)
        return reader.id, reader

    async def stuck(self, names: Collection[str]) -> set[str]:
        """Return the actors among `names` whose places are all filled by threads of ended requests."""
        verdicts = await asyncio.gather(*(self.client.is_stuck(name) for name in names))
        return {name for name, is_stuck in zip(names, verdicts, strict=True) if is_stuck}

    def _check_running(self, route: MessageRoute) -> None:
        book = self.client.book
        if route.node in book.sharded:
            if book.stopped and all(name in book.stopped for name in self.client.names(route.node)):
                raise unavailable(f"{route.node} is stopped")
        elif route.node in book.stopped or route.node not in book.nodes:
            raise unavailable(f"{route.node} is stopped")

    # --- answers
    async def plain(self, route: MessageRoute, output: Opaque) -> Any:
        """Return an answer, an item or a published message as a plain value, with its fields by their names.

        If only the value's class can convert it, a process of the node is asked.
        """
        value = plain_here(route, output)
        if value is not NEEDS_NODE:
            return value
        travelled = WireValue(bytes(output.body), output.blobs, output.layout)
        query = RenderOutput(node="", message=route.name, is_published=route.is_published, output=travelled)
        return decode_any(await self._query(route, query))

    def problem(self, exception: Exception, message_id: int = 0, **about: Any) -> GatewayError:
        """Turn an exception into the caller's error, count the request as refused, and return the error.

        The error is logged with the fields `about`, unless its status is 404 or 409, or too many were logged just now.
        """
        error = error_of(exception, self.catalog.failures)
        self.report.refused += 1
        has_room = self._refusals.count_refusal()
        if has_room and error.status not in (404, 409):  # 404 and 409 are ordinary answers
            if not isinstance(exception, GatewayError | Failure | UserError):
                about["traceback"] = "".join(traceback.format_exception(exception))
            self._refusals.write(error, about, message_id)
        return error


def _check_address(node: str, address: str, subject: str, *, is_keyed: bool) -> None:
    """Raise `GatewayError` for a key at a plain node, and for a missing or invalid key at a keyed node."""
    if not is_keyed:
        if address != node:
            raise GatewayError(
                400,
                "BadRequest",
                f"the address has a key, but {node} is not keyed (it does not have one actor for each key): write "
                f"{node} without a key",
            )
        return
    if address == node:
        raise GatewayError(
            400,
            "BadRequest",
            f"the node {node} has one actor for each key, so {subject} needs a key: write {node}:KEY",
        )
    try:
        check_key(node, address[len(node) + 1 :])
    except UserError as problem:
        raise GatewayError(400, "BadRequest", str(problem)) from None


def check_read(route: MessageRoute, right: Right, rights: Rights) -> None:
    """Raise `GatewayError` unless the right `read` covers this use of a route, which otherwise needs `right`."""
    if rights.needed_for(route.contract.wire, right) != "read":
        raise forbidden(rights, right, route.node)


def _message_of(route: MessageRoute, body: bytes, blobs: tuple[bytes, ...], layout: Layout | None) -> Opaque:
    contract = route.contract
    return Opaque(
        name=contract.wire,
        body=msgspec.Raw(body),
        blobs=blobs,
        is_idempotent=contract.is_idempotent,
        layout=layout,
        is_stream=contract.is_stream,
    )


NEEDS_NODE = object()
"""The result of `plain_here` for a value that only its class can render."""


def _no_extension(_code: int, _content: memoryview) -> None:
    raise ValueError("the value contains a msgpack extension type")


_decode = msgspec.msgpack.Decoder(ext_hook=_no_extension).decode


def plain_here(route: MessageRoute, output: Opaque) -> Any:
    """Return an output as a plain value without asking a node, or `NEEDS_NODE` if that is impossible."""
    form = route.contract.output_form
    if form == "other":
        return NEEDS_NODE
    try:
        value = _decode(without_notes(bytes(output.body)))
        if value.__class__ in SCALARS:
            return value
        if value.__class__ is bytes:
            return output.blobs[0] if output.blobs else value
        if form == "fields" or output.blobs:
            names, bulk = _fields_in(output.layout.text)
            value = dict(zip(names, value, strict=True)) if form == "fields" else value
            value.update(zip(bulk, output.blobs, strict=True))
        if route.contract.wire.startswith(OWN_PREFIX):
            DURABLE_REQUESTS.get(f"the message {route.name}").hide_errors(route.contract.wire, value)
        elif route.contract.output_parts:
            route.declared.trim(value)
        msgspec.json.encode(value)  # raises for a key that JSON cannot have, such as a tuple
        return msgspec.to_builtins(value, builtin_types=(bytes,))
    except (ValueError, TypeError, AttributeError, LookupError):  # an object, or another version of its class
        return NEEDS_NODE


@functools.lru_cache(maxsize=1024)
def _fields_in(layout: bytes) -> tuple[list[str], list[str]]:
    """Return the names of all fields in the layout of a struct, and the names of its bulk fields."""
    fields = msgspec.msgpack.decode(layout)[2]  # [sort, class name, fields]: `Node` in `kernel/formats/layouts.py`
    return [name for name, *_ in fields], [name for name, kind, *_ in fields if kind == "Bulk"]


def _read_again(route: MessageRoute, body: Any, form: str, problem: Exception) -> Any:
    """Decode in Python a body that the fast decoder has refused.

    Accept 5.0 for 5; else raise an exact `GatewayError`.
    """
    if form == "json":
        check_json(body)
    assert isinstance(problem, msgspec.ValidationError), "the body is well-formed"
    content = body if form == "json" else encoded(body)
    if len(content) > EXACT_BYTES and not lacks_whole_number(problem):
        wrong = WrongField.of(problem)
        raise invalid(route.name, wrong.path, str(wrong))
    return _accepted_here(route, content, form)


def _accepted_here(route: MessageRoute, content: bytes, form: str) -> Any:
    try:
        return accepted(route.mirror, content, "json" if form == "json" else "msgpack")
    except WrongField as wrong:
        raise invalid(route.name, wrong.path, str(wrong)) from None
