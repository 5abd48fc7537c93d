"""Says how traces, replays and the viewer show the built-in messages that carry a user's message, answer or result."""

from __future__ import annotations

from typing import Any

import msgspec

from zactor.debug.display.envelopes import ENVELOPE_FORMS, EnclosedMessage, EnvelopeForm, ShownField
from zactor.debug.display.formatting import short_name, stored_for_people
from zactor.debug.display.plain import decoded, decoded_layout
from zactor.kernel.envelopes import ENVELOPES
from zactor.recording.values import LostValue, unkept
from zactor.stateful.durable.durable_asks import AskAnswered
from zactor.stateful.durable.step_jobs import StepEnded
from zactor.stateful.durable.steps import StepDue
from zactor.stateful.durable.stored_errors import error_text
from zactor.values.wire import codec


def _first_message(fields: list[Any]) -> EnclosedMessage:
    """Return the message in the start of a run, or in the ask of a workflow."""
    return _enclosed(fields[0])


def _step_due(fields: list[Any]) -> list[ShownField]:
    given = _by_name(StepDue, fields)
    return [ShownField("step", given["step"]), ShownField("key", given["key"])]


def _step_ended(fields: list[Any]) -> list[ShownField]:
    given = _by_name(StepEnded, fields)
    has_failed = given.get("has_failed")
    outcome = given["body"]
    if not isinstance(outcome, LostValue):
        outcome = error_text(outcome) if has_failed else stored_for_people(outcome)
    return [
        ShownField("step", given["step"]),
        ShownField("error" if has_failed else "result", outcome),
        ShownField("key", given["key"]),
        ShownField("attempt", given["attempt"]),
    ]


def _ask_answered(fields: list[Any]) -> list[ShownField]:
    given = _by_name(AskAnswered, fields)
    if given.get("value") is None:
        failure, text, *_ = given["failure"]
        outcome = ShownField("error", f"{short_name(failure)}: {text}")
    else:
        answer = _enclosed(given["value"])
        outcome = ShownField("answer", decoded(answer.body), decoded_layout(answer.layout))
    return [outcome, ShownField("key", given["key"])]


def _by_name(kind: type[Any], fields: list[Any]) -> dict[str, Any]:
    return dict(zip(kind.__struct_fields__, fields, strict=False))  # a stored value may lack the last fields


def _enclosed(fields: list[Any]) -> EnclosedMessage:
    """Read the decoded fields of a `WrappedValue`. A recording may have left out its body, or its layout."""
    wire, body, *rest = fields
    if isinstance(body, LostValue):
        body = codec.encoded(unkept(ValueError(body.because)))
    if any(isinstance(each, LostValue) for each in rest):
        rest = rest[:1]
    return msgspec.convert([wire, body, *rest], EnclosedMessage)


FORMS = ENVELOPE_FORMS.provider(
    {
        **dict.fromkeys(ENVELOPES, EnvelopeForm(message=_first_message)),
        StepDue.wire: EnvelopeForm(fields=_step_due),
        StepEnded.wire: EnvelopeForm(fields=_step_ended, origin="a step"),
        AskAnswered.wire: EnvelopeForm(fields=_ask_answered),
    }
)
