"""The unfinished work of a process, as `zactor why` gets it. Versions differ, so a new field needs a default."""

import msgspec

# These words are sent and logged, and their readers decide by them. They say what a handler awaits, or what has run.
A_THREAD = "a thread"
A_FREE_THREAD = "a free thread"
A_RESULT = "a result"
A_TIMER = "a timer"
A_HOOK = "a hook"
NO_HANDLER = "no handler"

THREADS_LEFT = "threads_left"
"""The name of the warning about threads that outlive their requests."""


class OpenHandlers(msgspec.Struct):
    """Alike handlers that wait, described by the oldest one. A stack has its innermost call first."""

    message: str
    id: str
    age_ns: int
    awaits: str
    target: str = ""  # the actor that was asked, or that has no capacity
    stack: list[str] = []
    is_holding: bool = False  # the actor takes no other message meanwhile
    is_asked: bool = False
    is_left: bool = False  # the handler has ended, and only its call in a thread goes on
    has_queue: bool = False  # further messages wait for a place of this handler
    count: int = 1
    wait_ns: int | None = None  # how long its present wait has lasted; None is unknown
    is_stream: bool = False  # the handler yields the items of a stream

    @property
    def waited_ns(self) -> int:
        """The time of the present wait. If that is unknown, the whole time of the handler."""
        return self.age_ns if self.wait_ns is None else self.wait_ns


class OpenLaters(msgspec.Struct):
    """Alike asks that the user's code has put off with a `Later`, described by the oldest one."""

    message: str
    id: str
    asker: str
    age_ns: int
    expired_ns: int | None  # the time since the newest of them has passed its deadline; None while askers wait
    count: int = 1


class MailShare(msgspec.Struct):
    """The waiting messages of one sender and one type."""

    sender: str
    message: str
    count: int


class FailedAsk(msgspec.Struct):
    """The last ask to `target` that has failed."""

    target: str
    message: str
    error: str
    age_ns: int


class TimerReport(msgspec.Struct):
    """The timers of one actor that bring one type of message. The past is that since the start of the process."""

    message: str
    set_count: int = 0
    next_in_ns: int | None = None  # until the first of the set timers fires
    fired_count: int = 0
    age_ns: int = 0  # since the last firing
    interval_ns: int = 0  # between the last two firings
    in_a_row: int = 0  # the last firings that stem from one `every`, or of which each has led to the next
    may_go_on: bool = False  # the message waits or is being handled, or the process has too many timers to look at
    is_shipped: bool = False  # the message is one of zactor's own, whose timers rest while there is no work

    @property
    def has_stopped(self) -> bool:
        """Whether the timer has repeated, is not set again, and has missed two times."""
        is_repeating = self.in_a_row >= 3 and not self.is_shipped
        return is_repeating and not (self.set_count or self.may_go_on) and self.age_ns > 2 * self.interval_ns


class SubscriptionReport(msgspec.Struct):
    """One interest of an actor at a publisher. An empty `topic` or `message` matches all, and `key` is a pattern."""

    publisher: str
    topic: str
    message: str
    key: str


class PublicationReport(msgspec.Struct):
    """The messages of one topic and type, since the start of the process, whose keys now have the same subscribers."""

    topic: str
    message: str
    count: int = 0
    key_count: int = 0
    keys: list[str] = []  # the most frequent ones
    subscriber_count: int | None = None  # None is unknown: these keys were not counted singly
    subscribers: list[str] = []  # the oldest ones


class ActorActivity(msgspec.Struct):
    """The timers and topics of one actor."""

    timers: list[TimerReport] = []
    subscriptions: list[SubscriptionReport] = []
    publications: list[PublicationReport] = []


class ActorWork(msgspec.Struct):
    """The unfinished work of one actor."""

    handlers: list[OpenHandlers] = []
    waiting: int = 0
    capacity: int = 0
    senders: list[MailShare] = []
    asks: dict[str, str] = {}  # by target: a message whose answer no handler awaits, as with a balancer
    failed_asks: list[FailedAsk] = []
    laters: int = 0
    open_laters: list[OpenLaters] = []
    activity: ActorActivity | None = None  # None unless it was asked for
    has_own_threads: bool = False  # it does not use the shared threads of its process


class RunningCall(msgspec.Struct):
    """A function in a thread, or a coroutine of a library. Only a thread has more than its stack."""

    stack: list[str]
    actor: str = ""
    message_id: int = 0
    age_ns: int = 0
