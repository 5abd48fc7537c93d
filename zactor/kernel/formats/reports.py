"""The shapes of what a process reports about itself, for `ps`, `top`, `why`, the metrics and `Client.inspect`.

`queries/inspection.py` fills them. They are dicts and no structs, because programs read them by key, and because a
command meets processes of other versions: a reader ignores a key that it does not know. So a new key must be
`NotRequired`, and no key may go or change its meaning.
"""

from typing import Any, NotRequired, TypedDict, final


class MessageBooks(TypedDict):
    """Where all messages of a process are: sent + received = handled + dead + queued + outbox + shipped."""

    sent: int
    received: int
    handled: int
    dead: int
    queued: int
    outbox: int
    shipped: int


class LaneReport(TypedDict):
    """One lane of a link: the messages that wait to leave, the unacknowledged frames, and the received frames."""

    outbox: int
    under_way: int
    received: int


class LinkReport(TypedDict):
    """The link to another process. `silent_ms` is None before that process has greeted."""

    process: str
    state: str
    session: int
    protocol: int
    lanes: dict[str, LaneReport]
    paused: list[str]
    silent_ms: int | None
    late_ms: float


class HistogramReport(TypedDict):
    """The sum of the values, and their count in each bucket. `metrics.py` has the bounds of the buckets."""

    sum: float
    buckets: list[int]


class MeasuresReport(TypedDict, total=False):
    """The counters and histograms of a node."""

    counts: dict[str, float]
    observed: dict[str, HistogramReport]
    failures: dict[str, int]  # by message type
    durations: dict[str, HistogramReport]  # by message type
    requests: dict[str, dict[str, int]]  # by route and status


class EntityCounts(TypedDict):
    """The shards that a process leads, the entities in its memory, and the entities in those shards."""

    shards: int
    active: int
    stored: int
    waiting: NotRequired[int]  # only a node of workflows counts its waiting runs


class LimitCounts(TypedDict):
    """The permits that attempts have, the steps that wait for a permit, and the keys that a limit remembers."""

    permits: int
    waiting: int
    keys: int


class PauseReport(TypedDict):
    """The pause of a limit, or of one of its keys. Without `until_ns`, the pause lasts until it is resumed."""

    key: str | None
    waiting: int
    until_ns: int | None


class ScheduleReport(TypedDict):
    """A schedule with its cron line, and its next time in ISO 8601."""

    name: str
    line: str
    zone: str
    next: str


class DurableReport(TypedDict, total=False):
    """What the runtime of a durable node adds to the report on that node."""

    set_aside: int  # the number of parked messages
    troubles: list[str]
    entities: EntityCounts
    limit: LimitCounts
    pauses: list[PauseReport]
    schedules: list[ScheduleReport]


class ActorReport(TypedDict):
    """The state of one actor. `waits_for` is the target of its ask, and `awaits` describes any other wait."""

    name: str
    kind: str
    state: str
    mailbox: int
    handled: int
    busy_ns: int
    restarts: int
    waits_for: str | None
    awaits: NotRequired[str | None]
    last_error: str | None
    status: str
    durable: NotRequired[DurableReport]
    measures: NotRequired[MeasuresReport]
    warnings: NotRequired[dict[str, str]]
    step_wait_ns: NotRequired[int]  # how long the oldest step has waited to begin
    lags: NotRequired[dict[str, int]]  # of a leader: the committed entries that each peer lacks


class CodeReport(TypedDict, total=False):
    """The users' code that a live process has loaded. `zactor.deploys.checks` compares it with the source."""

    code: dict[str, int]  # checksums by module
    files: dict[str, int | None]  # checksums by path
    listed: dict[str, list[str]]  # the files of modules in each folder that an import has searched
    undeployed: str  # a warning, or ""
    folders: dict[str, str]  # by kind
    interfaces: dict[str, Any]  # by kind: a `KindInterface` as plain values


class UsageReport(TypedDict):
    """The resources that a process uses now, as in its vital signs. None means unknown."""

    cpu_ns: int
    memory_bytes: int | None
    files: int | None
    files_max: int | None
    disk_free_bytes: int | None


class TotalsReport(TypedDict, total=False):
    """The counts of a whole process, and its links. A client with a key gets none of these."""

    books: MessageBooks
    dead_letters: dict[str, int]  # by reason
    strangers: dict[str, int]  # the refused frames, by reason
    stamps_ahead: dict[str, int]  # by process
    lost: dict[str, int]  # by process: the most messages that may have been lost when that process died
    wall_ns: int  # the time of day on the process's host
    busy_ns: int
    bytes_received: int
    busy_peers: dict[str, str]  # by process: what holds that process up
    peers: list[LinkReport]
    usage: UsageReport


@final
class ProcessInspection(CodeReport, TotalsReport):
    """A process's answer to `Inspect`. `actors` is cut off if it is shorter than `actors_in_all`."""

    version: NotRequired[str]
    process: str
    incarnation: int
    now_ns: int
    late_ms: float
    actors: list[ActorReport]
    actors_in_all: int
