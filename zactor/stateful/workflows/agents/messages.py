"""The items that an AI agent emits to the feed of its run, and the signals for which the agent waits."""

from __future__ import annotations

from typing import Any

import msgspec

from zactor.message import Message

__wire__ = "zactor"  # the file of a user may well be agents.py, and have an `Approval`


class TextDelta(Message[None]):
    """The next piece of text that an AI agent's model has streamed.

    `agent` is the name of the agent. `response` is an id that all pieces of one model response share.
    """

    text: str
    agent: str
    response: str


class TextRejected(Message[None]):
    """A validator or a hook has rejected the model's text. Discard all `TextDelta` items with this `response` id.

    Another answer follows. If a hook has changed the response, the new text comes with the same `response` id.
    """

    response: str


class ApprovalNeeded(Message[None]):
    """Tells the readers of a workflow run that a tool call needs approval.

    Send the run an `Approval` with this `token`.

    `tool` is the name of the tool, and `call` is the id of the call. `arguments` has the arguments that the model gave,
    and the defaults from the tool's JSON schema. A default is left out in these cases:

    - The default comes from a `default_factory`.
    - The argument's type is a union, and the model's value fits several of its types.
    - The default belongs to an object in which the model used a key that the schema does not list, such as an alias.

    The tool runs with the arguments that were approved, even if you deploy code with other defaults meanwhile. If the
    new code makes that impossible, the tool does not run, and the call fails with pydantic-ai's `UserError`.

    `metadata` comes from pydantic-ai's exception `ApprovalRequired`. If the agent is cancelled meanwhile, a `ToolEnded`
    with the outcome "interrupted" follows.
    """

    token: str
    call: str
    tool: str
    arguments: dict[str, Any]
    metadata: dict[str, Any] = msgspec.field(default_factory=dict)


class ToolEnded(Message[None]):
    """A tool call has ended. `call` is the id of the call, and `tool` is the name of the tool.

    `outcome` comes from pydantic-ai, for example "success" or "denied". It is "interrupted" if the agent ended before
    the call had a result. In that case, the tool may have done a part of its work.
    """

    call: str
    tool: str
    outcome: str


class Approval(Message[None]):
    """Send this to a workflow run to approve or deny a tool call of its AI agent.

    If you deny the call, `reason` is passed to the model.

    Take `token` from `ApprovalNeeded`. Only the first `Approval` with that token has an effect. Any other is dropped,
    with the warning `token_not_awaited`.
    """

    token: str
    is_approved: bool
    reason: str = ""


class ExternalEvent(Message[None]):
    """Send this to a workflow run to resume its AI agent, when the agent is waiting for an external event.

    Give the result as a JSON `payload`, or report a failure in `error`. `token` identifies the wait: it is the resume
    token that you got from `wait_for_external_event` or `HandleDeferredToolCalls`.

    The part of a token before its last `#` is the address of the run. A token is not secret, so check who sends the
    signal.
    """

    token: str
    payload: Any = None
    error: str = ""
