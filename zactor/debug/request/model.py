"""The plain structs that describe a request. No tool needs more than these, and these functions:

| question | function | result |
| --- | --- | --- |
| What happened to this message, and where did its time go? | `reading.read_request` | `TracedRequest` |
| How is that said? | `sentences.outcome_of`, `reason_text`, `note_of` | texts |
| Which rows fit a screen? | `folding.folded` | `Waterfall` |
| Which requests does a run have? | `listing.requests_in`, `kinds_of` | `ListedRequest`, `RequestKind` |
| Which handler ran when a process died, or blocks it now? | `running.running_at_end` | `RunningHandler` |

Times are nanoseconds since 1970, on one axis for all processes. Texts have their secrets masked, but are neither cut to
a width nor escaped.
"""

from __future__ import annotations

from collections import Counter
from typing import Literal, TypeAlias

import msgspec

from zactor.debug.runs.run_message import RunMessage
from zactor.logs.reading.runlog import Event

PartSort: TypeAlias = Literal[
    "way", "mailbox", "busy", "stalled", "queue", "code", "thread", "io", "sleep", "sync", "unknown"
]
"""Where time went. `busy` is a wait behind another actor of the same process, and `queue` is that of a balancer. A
`stalled` process ran no actor at all.
"""


Outcome: TypeAlias = Literal["ok", "refused", "failed", "cancelled", "unanswered", "unknown"]
"""How a whole request has ended. It follows from the fates of its messages: see `summary.py`."""


class NamedMessage(msgspec.Struct, frozen=True):
    """A message at its handler, which may be of another request. `place` is `shop.py:60`, or "" for zactor's code."""

    id: int
    name: str
    text: str
    sender: str
    node: str
    place: str
    cause: int = 0
    root: int = 0
    is_batched: bool = False


class PathPart(msgspec.Struct):
    """A stretch of the critical path, spent at `node`, and drawn in the row of the message with the id `row`.

    For `mailbox`, `busy` and `queue`, `message` was in the way. Otherwise it is the one that was being served.
    """

    sort: PartSort
    start_ns: int
    end_ns: int
    row: int
    node: str
    message: NamedMessage | None = None
    detail: str = ""
    """Words for people, such as a function's name, or why the time is unknown."""
    line: str = ""
    """The user's line that began a wait."""
    is_unread: bool = False
    """Whether there is a `message`, but the records that were read lack it."""


class DelayReason(msgspec.Struct):
    """The sum of alike parts of a path. `part` is the longest, and `count` the number of their different messages."""

    span_ns: int
    part: PathPart
    count: int = 1
    sender: str = ""
    """The sender of most of these messages, if there is one."""
    because: DelayReason | None = None
    """For a wait behind a message: what that message has spent most of this time on."""


class TracedRequest(msgspec.Struct):
    """A message with its causes and effects. An ask lasts until its answer, and a tell until its last effect ends."""

    messages: list[RunMessage]
    """Each message stands before its effects. The causes of `subject` come first."""
    subject: RunMessage
    """The message that was asked for. For a balancer's attempt, the request that the balancer got."""
    asked: int
    start_ns: int
    end_ns: int
    parts: list[PathPart]
    """The critical path, without gaps from `start_ns` to `end_ns`."""
    reasons: list[DelayReason]
    """The largest comes first."""
    events: list[Event]
    """The warnings and errors that were logged for the messages."""
    is_exact: bool = True
    """False if the recordings lack the request's end, so that it may have taken longer."""
    uncounted: DelayReason | None = None
    """A time before an arrival that only the sender's clock attests. It is no part of the path."""
    outcome: Outcome = "ok"
    left_out: Counter[tuple[str, str]] = msgspec.field(default_factory=Counter)
    """How many messages of the same root were not read, by name and node."""

    def __post_init__(self) -> None:
        starts = [*(part.start_ns for part in self.parts), self.end_ns]
        assert starts == [self.start_ns, *(part.end_ns for part in self.parts)], "each part begins where one ends"


FoldSort: TypeAlias = Literal["inner", "ticks", "alike", "causes", "more"]
"""Why messages have no row. `more` means that the screen is full."""


class WaterfallRow(msgspec.Struct):
    """A shown message, with the `folded` messages that it stands for, and with the parts of them all."""

    message: RunMessage
    depth: int
    times: int = 1
    """The number of ticks, alike branches or alike failures of which this is one."""
    folded: list[RunMessage] = []
    parts: list[PathPart] = []


class Waterfall(msgspec.Struct):
    """The rows of a request, and how many messages were folded for each reason."""

    rows: list[WaterfallRow]
    folds: dict[FoldSort, int]


class ListedRequest(msgspec.Struct, gc=False):
    """A request in the list of a run: a message together with its effects."""

    id: int
    name: str
    node: str
    start_ns: int
    span_ns: int
    outcome: Outcome
    has_failure: bool = False
    """Whether one of its effects has ended badly, even if a further attempt succeeded."""
    is_exact: bool = True
    """False if the recordings lack the request's end, so that it may have taken longer."""
    late_ns: int = 0
    """For how long the request was still open after its client had stopped waiting."""

    @property
    def open_ns(self) -> int:
        """The time for which the request was open, by which the slowest one is chosen."""
        return self.span_ns + self.late_ns


class RequestKind(msgspec.Struct):
    """The figures of all requests of one name to one node."""

    name: str
    node: str
    count: int
    median_ns: int
    p99_ns: int
    failed: int
    refused: int
    unanswered: int
    slowest: ListedRequest
    untimed: int = 0
    """How many requests are not `is_exact`. They count for the times only if there is no other request."""
    unknown: int = 0


class RunningHandler(msgspec.Struct):
    """The turn in which a recording ends. One of `messages` was running; `on_start` and `on_stop` have none."""

    actor: str
    since_ns: int
    messages: list[NamedMessage]
