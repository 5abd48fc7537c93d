"""The seam for envelopes: messages that carry an encoded value of the user in a field of bytes.

People know only their own values, so each tool shows the value inside and never its bytes. The code that defines such a
message describes it by an `EnvelopeForm`. `formatting.py` applies the forms.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

import msgspec

from zactor.kernel.formats.layouts import Layout
from zactor.message import BUILT_IN, Opaque
from zactor.seams import Seam


class EnclosedMessage(msgspec.Struct, frozen=True, array_like=True):
    """The encoded message inside a wrapper, such as the start of a workflow.

    `mark` and `layout` describe its fields, and are empty if the wrapper lacks them.
    """

    wire: str
    body: bytes
    mark: str = ""
    layout: bytes = b""

    def opaque(self) -> Opaque:
        """Return the message in the form that the kernel's readers take."""
        layout = Layout(self.mark, self.layout) if self.mark else None
        return Opaque(name=self.wire, body=msgspec.Raw(self.body), layout=layout)


class ShownField(NamedTuple):
    """A field as tools show it. `layout` is the decoded layout of the value, if known."""

    name: str
    value: Any
    layout: Any = None


class NamedValue(msgspec.Struct, frozen=True):
    """A decoded struct with the names of its class and fields, which tools show as `Put(key=b'shelf')`."""

    name: str
    fields: dict[str, Any]


class EnvelopeForm(msgspec.Struct, frozen=True):
    """Says how debugging tools show one class of envelope: an internal message that wraps a user's message.

    The functions take the decoded fields of an envelope, of which each may be a `LostValue`. For a damaged envelope
    they may raise `LookupError`, `TypeError` or `ValueError`. The tool then shows the envelope as it is.
    """

    message: Callable[[list[Any]], EnclosedMessage] | None = None
    """Returns the message that is shown in place of the envelope."""
    fields: Callable[[list[Any]], list[ShownField]] | None = None
    """Returns the fields that are shown in place of the envelope's own fields."""
    origin: str = ""
    """The words that `trace` has for the sender, if the envelope comes from no actor and no timer: "a step"."""


ENVELOPE_FORMS: Seam[Mapping[str, EnvelopeForm]] = Seam("envelope_forms")
"""The forms, by the wire names of their envelopes."""

PLAIN = EnvelopeForm()
"""The form of a message that is no envelope."""


def form_of(wire: str) -> EnvelopeForm:
    """Return how tools unwrap and show the messages with this wire name. A user's message imports no plugin."""
    forms = ENVELOPE_FORMS.find() if wire.startswith(BUILT_IN) else None
    return PLAIN if forms is None else forms.get(wire, PLAIN)
