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
    """Tells a client to discard the text that an AI agent has streamed so far for one model response.

    A validator or a hook has rejected or changed that text. Discard the `TextDelta` items with this `response` id that
    you have already received.

    The replacement text follows in new `TextDelta` items. Keep those, even if they have the same id. The id is reused
    when a hook has changed the response.
    """

    response: str


class ApprovalNeeded(Message[None]):
    """Tells the clients that follow a workflow run that its AI agent needs approval to call a tool.

    To approve or deny the call, send the run an `Approval` with this `token`. If the agent is cancelled before that,
    the clients get a `ToolEnded` with the outcome "interrupted".

    - `tool` is the name of the tool, and `call` is the id of the call.
    - `arguments` has the arguments that the model gave, and the defaults from the tool's JSON schema.
    - `metadata` comes from pydantic-ai's exception `ApprovalRequired`.

    Some defaults are missing from `arguments`, so the person who approves does not see them:

    - A default that comes from a `default_factory`.
    - The defaults inside an argument of a type such as `A | B`, if the model's value fits both types.
    - The defaults inside an object, if the model gave that object a field name that is not in the schema, such as an
      alias.

    The tool runs with the arguments that were approved, even if you deploy code with other defaults meanwhile. If the
    new code cannot run the tool with these arguments, the call fails with pydantic-ai's `UserError`.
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

    Give the result as a JSON `payload`, or report a failure in `error`. `token` says which event this is. Use the token
    that you got from pydantic-ai's `wait_for_external_event` or `HandleDeferredToolCalls`.

    The token also tells you where to send this message: the address of the run is `token.rpartition("#")[0]`. A token
    is not a secret, so your application must check that whoever reports the event is allowed to do so.
    """

    token: str
    payload: Any = None
    error: str = ""
