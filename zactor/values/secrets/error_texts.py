"""The text of an error as zactor keeps and shows it: without secrets, and as the user's log processors leave it.

The caller must get the whole text, but its process knows neither the secrets nor the processors of the process that
raised the error. So a failure travels with the shown texts, and has the whole texts in a `Secret` at the end of its
detail. Each recording on the way blanks that secret, and each receiver learns which text to show for the whole one.
"""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from zactor.errors import ActorFailed, Failure, Refused, is_own_module
from zactor.values.secrets import masking
from zactor.values.secrets.secret import MARK, Secret, content_of, marked
from zactor.values.texts.text import readable

TEXT_LENGTH_MAX = 10_000
DETAIL_LENGTH_MAX = 100_000

REMEMBERED_MAX = 1024
"""The number of texts whose shown form is remembered. All errors of a frame arrive before the first is recorded."""

IS_MASKED = "_is_masked"
"""The attribute of an error in a replay whose text differs from that of the real run."""

redact: Callable[[str], str] | None = None
"""Passes a text through the user's processors. Only a process that runs real nodes has it."""

_shown: dict[str, str] = {}


def remember(text: str, shown: str) -> None:
    """Show `shown` in place of an error's text from now on, also within other texts."""
    text = Secret.masked(text)
    _shown[text] = shown
    if len(_shown) > REMEMBERED_MAX:
        del _shown[next(iter(_shown))]
    masking.replace_error(text, shown)


def shown_error(text: str) -> str:
    """Return the text of an error for the log, a recording or a report. Only the kernel's thread may call this."""
    if redact is None or not text:
        return text
    text = Secret.masked(text)
    if text not in _shown:
        remember(text, redact(masking.shown_text(text)))
    return _shown[text]


def wire_form(failure: Failure) -> tuple[str, str, str]:
    """Return the wire name, the text and the detail with which a failure is sent and recorded."""
    text = readable(str(failure))
    detail = readable(failure.detail)
    whole = text[:TEXT_LENGTH_MAX], detail[:DETAIL_LENGTH_MAX]
    kind = type(failure)
    if redact is None or (kind not in (Failure, Refused, ActorFailed) and is_own_module(kind.__module__)):
        show = str if redact is None else masking.shown_text  # no processor needs to see zactor's own sentences
    else:
        show = shown_error
    shown = show(text)[:TEXT_LENGTH_MAX], show(detail)[:DETAIL_LENGTH_MAX]  # cut last: a cut secret is not found
    if shown == whole:
        return failure.wire, *whole
    return failure.wire, shown[0], shown[1] + marked(Secret(msgspec.json.encode(whole).decode()))


def failure_of(wire: str, text: str, detail: str) -> Failure:
    """Rebuild a failure from its `wire_form`. One from a recording has only the shown texts."""
    shown_detail, mark, digits = detail.rpartition(MARK)
    if not mark:
        return Failure.from_wire(wire, text, detail)
    try:
        whole, whole_detail = msgspec.json.decode(content_of(mark + digits), type=tuple[str, str])
    except ValueError:  # the secret is blanked
        failure = Failure.from_wire(wire, text, shown_detail)
        setattr(failure, IS_MASKED, True)
        return failure
    remember(whole, text)
    remember(whole_detail, shown_detail)
    return Failure.from_wire(wire, whole, whole_detail)
