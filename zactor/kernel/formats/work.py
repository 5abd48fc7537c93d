"""The unfinished work of a process, as `zactor why` gets it. Versions differ, so a new field needs a default."""

import msgspec

# These words are sent and logged, and their readers decide by them. They say what a handler awaits, or what has run.
A_THREAD = "a thread"
A_FREE_THREAD = "a free thread"
A_RESULT = "a result"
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
    is_left: bool = False  # the handler has ended, and only its thread goes on
    has_queue: bool = False  # further messages wait for a place of this handler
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


class ActorWork(msgspec.Struct):
    """The unfinished work of one actor."""

    handlers: list[OpenHandlers] = []
    waiting: int = 0
    capacity: int = 0
    senders: list[MailShare] = []
    asks: dict[str, str] = {}  # by target: a message whose answer no handler awaits, as with a balancer
    failed_asks: list[FailedAsk] = []
    laters: int = 0


class RunningCall(msgspec.Struct):
    """A function in a thread, or a coroutine of a library. Only a thread has more than its stack."""

    stack: list[str]
    actor: str = ""
    message_id: int = 0
    age_ns: int = 0
