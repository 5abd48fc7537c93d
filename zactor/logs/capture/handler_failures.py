"""Passes `handler_failed` through the user's processors, which may redact its texts and add fields.

Commands draw conclusions from that event. So it keeps the names of its fields and the exception's class, also if a
processor drops it or raises. Its texts are then withheld, since a later processor may have had to redact them.

The other copies of that error's text get the result. The texts of other errors pass the processors in `redacted`.
"""

from __future__ import annotations

import sys
import traceback
from contextvars import Context, copy_context

from zactor.errors import raised_class
from zactor.logs.capture import chains
from zactor.logs.capture.fields import Fields
from zactor.logs.capture.moved_names import WITHHELD
from zactor.values.secrets.error_texts import remember

_KEPT = ("where", "key", "batch_size", "batch_ids")


def processed_failure(node: str, fields: Fields) -> Fields:
    """Return the fields of `handler_failed` after the processors. Call it while the exception is being handled."""
    variables = _handler_variables()
    _, found = variables.run(chains.processed, "error", node, "handler_failed", fields, at_any_level=True) or ("", {})
    texts = [name for name, value in fields.items() if isinstance(value, str) and name not in _KEPT]
    own = fields | {name: str(found.get(name, WITHHELD)) for name in texts}
    kind = raised_class(fields["error"])
    if raised_class(own["error"]) != kind:
        own["error"] = f"{node}: {kind}: {own['error']}"
    remember(fields["traceback"], own["traceback"])
    remember(fields["error"].partition(f"{kind}: ")[2], own["error"].partition(f"{kind}: ")[2])
    remember(fields["error"], own["error"])
    return own | {name: value for name, value in found.items() if name not in own}


def redacted(text: str) -> str:
    """Return the text of an error after the processors. They see it in a debug event, which no log gets."""
    _, found = chains.processed("debug", "", "error_text", {"error": text}, at_any_level=True, drops=False) or ("", {})
    is_kept = repr(text)[1:-1] in repr(found)  # perhaps under another name
    return text if is_kept else str(found.get("error", WITHHELD))


def _handler_variables() -> Context:
    """Return a copy of the context in which the handler has raised.

    Each caller of a handler has it in its local `variables`. Reading it there costs nothing until a handler fails.
    """
    found = copy_context()
    for frame, _ in traceback.walk_tb(sys.exc_info()[2]):
        if not frame.f_globals.get("__name__", "").startswith("zactor."):
            break
        if isinstance(variables := frame.f_locals.get("variables"), Context):
            found = variables
    return found.copy()
