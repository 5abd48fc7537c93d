"""The errors that callers of a gateway get: a name, an HTTP status, and a text without traceback or secret."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any

from zactor.errors import (
    ActorFailed,
    ActorStopped,
    AskTimeout,
    ConnectionLost,
    Corrupt,
    Failure,
    Forbidden,
    NotBegun,
    OutcomeUnknown,
    Overloaded,
    Refused,
    TooLarge,
    UserError,
    is_caused_by,
)
from zactor.kernel.contracts.model import FailureContract
from zactor.servers import sidecar
from zactor.servers.sidecar import NoLeader, Right, Rights
from zactor.values.input.converting import FieldPath
from zactor.values.secrets.secret import hidden
from zactor.values.texts.text import join, readable

_PERHAPS = "it may have been handled"

EVENTS_MAX = 20
"""The most refused requests that are logged in a second, against a flood of events. The gateway's counter has all."""


class GatewayError(Exception):
    """The error that a caller gets for a request. `path` leads to a wrong field; `cause` is only for the log."""

    def __init__(self, status: int, name: str, text: str, path: FieldPath | None = None, cause: str = "") -> None:
        super().__init__(text)
        self.status = status
        self.name = name
        self.path = path
        self.cause = cause


def invalid(message: str, path: FieldPath, because: str) -> GatewayError:
    """Return the error for a wrong, missing or unknown field."""
    return GatewayError(422, "Invalid", f"{join(message, *path)}: {because}", path)


def forbidden(rights: Rights, right: Right, node: str) -> GatewayError:
    """Return the error for a caller whose key or token lacks a right for a node."""
    return GatewayError(403, "Forbidden", rights.refusal(right, node[:100]))


def unavailable(because: str) -> GatewayError:
    """Return the error for a request that was not sent, and may be repeated."""
    return GatewayError(503, "Unavailable", f"{because}; the request was not handled")


def stopped() -> GatewayError:
    """Return the error for a request that was still in flight when a stopping gateway gave up."""
    return GatewayError(502, "GatewayStopped", "the gateway has stopped; the request may have been handled")


def error_of(problem: Exception, known: Mapping[str, FailureContract]) -> GatewayError:
    """Turn any exception into the caller's error. `known` describes the users' failures, by wire name."""
    if isinstance(problem, GatewayError):
        return problem
    if isinstance(problem, UserError):
        return GatewayError(400, "BadRequest", str(problem))
    name = type(problem).__name__
    text = str(problem)
    status = getattr(problem, "http_status", 0)
    wire, _, rest = text.partition(": ")
    if type(problem) is Refused and wire in known:
        name = wire.rpartition(".")[2]
        text = rest
        status = known[wire].http_status
        problem = Failure.from_wire(known[wire].base, rest, problem.detail)
    if isinstance(problem, Failure) and (shown := problem._gateway_text()) is not None:
        usual = 403 if isinstance(problem, Forbidden) else 409
        return GatewayError(status if 400 <= status <= 599 else usual, name, hidden(readable(shown)))
    status, sentence = _outcome(problem)
    return GatewayError(status, name if isinstance(problem, Failure) else "InternalError", sentence, cause=text)


def _outcome(failure: Exception) -> tuple[int, str]:
    """Return status and text for a failure. Its own text stays in the log, since that may reveal any exception."""
    if isinstance(failure, NoLeader):  # its text has only names of the topology
        return 503, f"{failure}; the request was not handled"
    if isinstance(failure.__cause__, NoLeader):
        return 504, f"{failure.__cause__}; {_PERHAPS}"
    if isinstance(failure, Overloaded | NotBegun):
        return 503, "the node has more requests than it can take; this one was not handled"
    if isinstance(failure, ConnectionLost) and not failure.sent:
        return 503, "the node cannot be reached; the request was not handled"
    if isinstance(failure, ConnectionLost | ActorStopped):
        return 502, f"the node has stopped or was lost while it had the request; {_PERHAPS}"
    if isinstance(failure, AskTimeout | OutcomeUnknown):
        return 504, f"the request has timed out; {_PERHAPS}"
    if isinstance(failure, TooLarge):
        return 500, "the answer is larger than 8 MiB"
    if isinstance(failure, Corrupt):  # its text has the keys of other entities
        return 500, "the stored state is damaged; the log of the topology names the file"
    if isinstance(failure, ActorFailed) and is_caused_by(failure, TooLarge):
        return 500, "a node's state or a message would be larger than its limit; see the log of the topology"
    return 500, "the request has failed; the log of the topology has the reason"


class RefusalLog:
    """Writes the event `request_refused`, at most `EVENTS_MAX` times in a second."""

    def __init__(self) -> None:
        self._second = 0
        self._events_count = 0

    def count_refusal(self) -> bool:
        """Count a refusal, and return whether this second still has room for its event."""
        second = int(asyncio.get_running_loop().time())
        if second != self._second:
            self._second = second
            self._events_count = 0
        self._events_count += 1
        return self._events_count <= EVENTS_MAX

    def write(self, error: GatewayError, about: dict[str, Any], message_id: int = 0) -> None:
        """Log a refusal with the fields `about` its request. With a field `traceback`, the level is error."""
        fields = {"status": error.status, "error": error.name, "because": (error.cause or str(error))[:300], **about}
        sidecar.log("error" if "traceback" in fields else "warning", "request_refused", fields, message_id)
