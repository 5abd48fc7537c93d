"""The contracts that a node's process sends to a gateway, and the queries that a gateway sends to that process.

Contracts are plain values, so a gateway imports no user's file. `describe.py` makes the contracts.
"""

from __future__ import annotations

from typing import Any, Literal, TypeAlias

import msgspec

from zactor.message import Message
from zactor.values.secrets.secret import Secret

Schema: TypeAlias = dict[str, Any]
"""A JSON Schema (draft 2020-12) that is complete: each `$ref` points into the schema's own `$defs`."""

LayoutParts: TypeAlias = tuple[str, bytes]
"""The mark and the text of a `zactor.kernel.formats.layouts.Layout`."""

BodyFormat: TypeAlias = Literal["json", "msgpack"]


class DeclaredPart(msgspec.Struct, frozen=True):
    """The keys that one part of an output may have. A union may have the keys of all its classes.

    A number is the index of an inner part in `MessageContract.output_parts`. None means a part without declared keys.
    """

    fields: dict[str, int | None]
    is_open: bool
    """Whether a map may have further keys. `others` is the part for their values."""
    others: int | None
    items: tuple[int | None, ...]
    """The parts for the items of an array. The last one serves all further items."""


class MessageContract(msgspec.Struct, frozen=True):
    """The description of one class of messages that a node handles or publishes.

    `fields` is the schema of the message. `output` is the schema of the answer, of a stream's items, or of the
    published message. `output` is None if the answer is None.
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
    """Whether a gateway can check and encode a message by `fields` alone. If not, the gateway sends `AcceptFields`."""
    output_form: Literal["plain", "fields", "other"]
    """The output's form on the wire.

    "plain" is the form that callers get. "fields" is an array of such values, whose names are in the layout. For
    "other" the gateway sends `RenderOutput`.
    """
    output_parts: tuple[DeclaredPart, ...] = ()
    """The declared keys of the output, with the whole output first. Empty if there are none."""

    @property
    def definition(self) -> Schema:
        """The entry of `$defs` that describes the message itself. `fields` only refers to this entry."""
        found: Schema = self.fields["$defs"][self.fields["$ref"].rpartition("/")[2]]
        return found


class FailureContract(msgspec.Struct, frozen=True):
    """Describes a subclass of `Failure` for a gateway that lacks the class.

    `base` is the wire name of the nearest base class in `zactor.errors`. `http_status` is 0 if the class sets none.
    """

    base: str
    http_status: int = 0


class NodeContract(msgspec.Struct, frozen=True):
    """The description of a node for a gateway: the messages that the node handles and publishes, by name.

    `left_out` has the reason for each message that no gateway serves. A node with `passes_on` forwards all other
    messages to the actors in `behind`. `failures` describes the subclasses of `Failure` that the node's process knows.
    """

    handled: dict[str, MessageContract]
    published: dict[str, MessageContract]
    left_out: dict[str, str]
    passes_on: bool
    behind: tuple[str, ...] = ()
    failures: dict[str, FailureContract] = {}


class WireValue(msgspec.Struct, frozen=True):
    """An encoded message or answer: the body, the pieces of bulk, and the layout of the value's class."""

    body: bytes
    blobs: tuple[bytes, ...]
    layout: LayoutParts | None


class Acceptance(msgspec.Struct, frozen=True):
    """The answer to `AcceptFields`: the encoded message, or else None with the path of a wrong field and the reason."""

    message: WireValue | None
    path: tuple[str | int, ...] = ()
    because: str = ""


class GetContract(Message[NodeContract], wire="$contract"):
    """Asks a kernel for the contract of one of its nodes."""

    node: str


class AcceptFields(Message[Acceptance], wire="$accept"):
    """Asks a kernel to check a caller's fields, and to encode the message. The node itself gets no message.

    Fields with a secret come in `secret` instead of `content`, one character for each byte, so that recordings blank
    the fields.
    """

    node: str
    message: str
    format: BodyFormat
    content: bytes = b""
    secret: Secret | None = None


class RenderOutput(Message[bytes], wire="$render"):
    """Asks a kernel to convert an answer, a stream's item or a published message to plain values in msgpack."""

    node: str
    message: str
    is_published: bool
    output: WireValue


QUERIES: dict[str, Any] = {each.wire: each for each in (GetContract, AcceptFields, RenderOutput)}
