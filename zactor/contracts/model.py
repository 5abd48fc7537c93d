"""The contracts that a node's process sends to a gateway, and the queries by which the gateway asks for its help.

These are plain values, so that a gateway imports no file of users. `describe.py` makes them.
"""

from __future__ import annotations

from typing import Any, Literal, TypeAlias

import msgspec

from zactor.message import Message
from zactor.values.secret import Secret

Schema: TypeAlias = dict[str, Any]
"""A JSON Schema (draft 2020-12). Its references lead to its own `$defs`."""

LayoutParts: TypeAlias = tuple[str, bytes]
"""The mark and the text of a `zactor.kernel.formats.layouts.Layout`."""

BodyFormat: TypeAlias = Literal["json", "msgpack"]


class MessageContract(msgspec.Struct, frozen=True):
    """A message that a node handles or publishes.

    `fields` is the schema of the message. `output` is that of the answer, of a stream's items, or of the published
    message; None if the answer is None.
    """

    name: str
    wire: str
    about: str
    layout: LayoutParts
    fields: Schema
    output: Schema | None
    is_idempotent: bool
    is_stream: bool
    has_key: bool
    holds_secret: bool
    has_plain_fields: bool
    """Whether `fields` says all about a valid message. Else only its class can check and make one."""
    output_form: Literal["plain", "fields", "other"]
    """The output on the wire: as callers get it; an array of fields whose names are in its layout; anything else."""

    @property
    def definition(self) -> Schema:
        """The schema of the message's own object, to which `fields` refers."""
        found: Schema = self.fields["$defs"][self.fields["$ref"].rpartition("/")[2]]
        return found


class FailureContract(msgspec.Struct, frozen=True):
    """A subclass of `Failure`: the wire name of its nearest base in `zactor.errors`, and its `http_status` or 0."""

    base: str
    http_status: int = 0


class NodeContract(msgspec.Struct, frozen=True):
    """The messages of a node by name, the actors to which it passes all others on, and the failures of its process.

    `left_out` has the reason for each message that no gateway serves.
    """

    handled: dict[str, MessageContract]
    published: dict[str, MessageContract]
    left_out: dict[str, str]
    passes_on: bool
    behind: tuple[str, ...] = ()
    failures: dict[str, FailureContract] = {}


class WireValue(msgspec.Struct, frozen=True):
    """A message or an answer as it travels: its body, its pieces of bulk, and the layout of its class."""

    body: bytes
    blobs: tuple[bytes, ...]
    layout: LayoutParts | None


class Acceptance(msgspec.Struct, frozen=True):
    """A message that was made from a caller's fields; or None, and the path of a wrong field with the reason."""

    message: WireValue | None
    path: tuple[str | int, ...] = ()
    because: str = ""


class GetContract(Message[NodeContract], wire="$contract"):
    """Asks a kernel for the contract of one of its nodes."""

    node: str


class AcceptFields(Message[Acceptance], wire="$accept"):
    """Asks a kernel to check a caller's fields and to encode the message. The node does not get it.

    Fields with a secret come in `secret`, each byte as one character, so that recordings blank them.
    """

    node: str
    message: str
    format: BodyFormat
    content: bytes = b""
    secret: Secret | None = None


class RenderOutput(Message[bytes], wire="$render"):
    """Asks a kernel for an answer, an item or a published message as a plain value in msgpack."""

    node: str
    message: str
    is_published: bool
    output: WireValue


QUERIES: dict[str, Any] = {each.wire: each for each in (GetContract, AcceptFields, RenderOutput)}
