"""Describes the unfinished work of a kernel's actors, for `zactor why`. It costs nothing until somebody asks."""

from __future__ import annotations

from collections import Counter, defaultdict
from itertools import islice
from typing import TYPE_CHECKING

from zactor.errors import Refused, is_own_module
from zactor.kernel.cell import NOTHING, ON_STOP, Cell, Mail, Task, Wait, sender_name
from zactor.kernel.envelopes import shown_name, shown_name_of_encoded, shown_text
from zactor.kernel.formats.work import (
    A_FREE_THREAD,
    A_HOOK,
    A_RESULT,
    A_THREAD,
    ActorWork,
    FailedAsk,
    MailShare,
    OpenHandlers,
    OpenLaters,
    RunningCall,
)
from zactor.kernel.queries.activity import activities_of
from zactor.kernel.queries.inspection import awaited
from zactor.message import Opaque, format_id
from zactor.system.stacks import suspended_calls
from zactor.values.texts.phrases import shortened
from zactor.values.texts.text import readable
from zactor.world import InThread

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

ACTORS_MAX = 200
ROWS_MAX = 10
TEXT_LENGTH_MAX = 60
"""These limits let the answer fit into one message."""

COUNTED_MAX = 50_000
"""The most messages of a mailbox that are counted, since the process does nothing else meanwhile."""

DROPPED_SHOWN_NS = 60_000_000_000
"""For this long a dropped call of `in_thread` is reported, while a thread from before it still runs."""

FULL_EVERY_NS = 10_000_000_000


def work_of(kernel: Kernel, *, has_activity: bool = False) -> dict[str, ActorWork]:
    """Return the work of each actor that has some. With `has_activity`, also return timers and topics."""
    now_ns = kernel.world.now_ns()
    calls = kernel.hooks.running_calls()
    streams = {each.wanted_token: each.wait for each in kernel.streams.inflows.values() if each.wanted_token}
    found: defaultdict[str, ActorWork] = defaultdict(ActorWork)
    busy = (cell for cell in kernel.cells.values() if cell.tasks or cell.laters or cell.waiting_count())
    for cell in islice(busy, ACTORS_MAX):
        handlers = _open_handlers(cell, calls, streams, now_ns)
        laters = len(cell.laters or ())
        found[cell.name] = ActorWork(handlers, cell.waiting_count(), cell.capacity, shares_of(cell), laters=laters)
        found[cell.name].open_laters = open_laters(cell, now_ns)
    for token, call in calls.items():
        wait = kernel.pending.get(token)
        if call.actor and (wait is None or not wait.is_awaited):
            _add_thread(found[call.actor].handlers, call, is_left=wait is None or wait.awaited)
    for actor, dropped_ns in kernel.left_threads.dropped_ns.items():
        age_ns = now_ns - dropped_ns
        if age_ns < DROPPED_SHOWN_NS and any(call.age_ns > age_ns for call in calls.values()):
            found[actor].handlers.append(OpenHandlers("a call", "", age_ns, A_FREE_THREAD, is_left=True))
    for cell in kernel.waits.threads:
        if cell.name in found:
            found[cell.name].has_own_threads = True
    for wait in kernel.pending.values():
        if wait.target is not None and not wait.is_awaited and len(found[wait.cell.name].asks) < ACTORS_MAX:
            found[wait.cell.name].asks.setdefault(wait.target.name, shown_name(wait.message))
    for at_ns, asker, target, wire, error in reversed(kernel.waits.failed_asks):
        if not issubclass(error, Refused) and all(each.target != target for each in found[asker].failed_asks):
            failed = FailedAsk(target, shown_name_of_encoded(wire, b""), error.__name__, now_ns - at_ns)
            found[asker].failed_asks.append(failed)
    work = dict(islice(found.items(), 2 * ACTORS_MAX))
    if has_activity:
        for actor, activity in islice(activities_of(kernel), 2 * ACTORS_MAX):
            work.setdefault(actor, ActorWork()).activity = activity
    return work


def shares_of(cell: Cell) -> list[MailShare]:
    """Count a mailbox by sender and type, the largest share first."""
    mails = islice(cell.waiting_mail(), COUNTED_MAX)
    counts = Counter((sender_name(mail) or "nobody", shown_name(mail.message)) for mail in mails)
    return [MailShare(sender, message, count) for (sender, message), count in counts.most_common(ROWS_MAX)]


def handler_name(mail: Mail) -> str:
    """Return the name of a message, or that of the hook for which the mail stands."""
    if mail is ON_STOP:
        return "on_stop"
    return A_HOOK if mail.message is None else shown_name(mail.message)


class FullMailboxes:
    """Logs who has filled a mailbox of a live process, at most once in `FULL_EVERY_NS` for each actor."""

    def __init__(self) -> None:
        self._due_ns: dict[str, int] = {}

    def note(self, cell: Cell) -> None:
        """Note that a mailbox turns senders away. That alone is no warning, since a sender may wait."""
        kernel = cell.kernel
        if not kernel.hooks.can_be_killed or kernel.now_ns < self._due_ns.get(cell.name, 0):
            return
        self._due_ns = {name: due_ns for name, due_ns in self._due_ns.items() if due_ns > kernel.now_ns}
        self._due_ns[cell.name] = kernel.now_ns + FULL_EVERY_NS
        mails = list(islice(cell.mailbox if cell.dispatcher is None else cell.waiting_mail(), COUNTED_MAX))
        kinds = Counter([(mail.sender, mail.message.__class__) for mail in mails])
        for largest, count in kinds.most_common(1):
            mail = next(each for each in mails if (each.sender, each.message.__class__) == largest)
            fields = {"largest_sender": sender_name(mail), "message": shown_name(mail.message), "count": count}
            kernel.world.log("info", cell.name, "mailbox_full", {**fields, "waiting": cell.waiting_count()})


def _open_handlers(
    cell: Cell, calls: dict[int, RunningCall], streams: dict[int, Wait], now_ns: int
) -> list[OpenHandlers]:
    """Describe an actor's suspended handlers. `streams` has the ask of each stream, by the token of its reader."""
    groups: dict[tuple[str, ...], OpenHandlers] = {}
    queued = set() if cell.dispatcher is None else set(map(handler_name, cell.dispatcher.heads()))
    for task in cell.tasks or ():
        call = calls.get(task.wait.id)
        generator = cell.kernel.streams.generator_for(task.mail)
        stack = [*(call.stack if call else ()), *suspended_calls(generator or task.coroutine)]
        if task.mail is NOTHING and not stack and (cell.name.startswith("@") or cell.state != "starting"):
            continue  # the endless loop of a service
        awaits, target = _awaits(streams.get(task.wait.id, task.wait), has_begun=call is not None)
        alike = (handler_name(task.mail), target.partition(":")[0] or awaits, *stack)
        if alike in groups:
            groups[alike].count += 1
            continue
        number = format_id(task.mail.id) if task.mail.id else ""
        age_ns = now_ns - task.since_ns if task.since_ns else 0
        is_asked = task.mail.ask is not None and not getattr(task.mail.message, "_is_stream", False)
        groups[alike] = OpenHandlers(_text(task), number, age_ns, awaits, target, stack, task.busy, is_asked)
        groups[alike].has_queue = handler_name(task.mail) in queued
        groups[alike].wait_ns = now_ns - task.waits_since_ns
        groups[alike].is_stream = generator is not None
    return sorted(groups.values(), key=lambda each: not each.is_holding)[:ROWS_MAX]


def open_laters(cell: Cell, now_ns: int) -> list[OpenLaters]:
    """Describe the asks that the user's handlers have put off. Shipped kinds keep long polls in this way."""
    groups: dict[tuple[str, bool], OpenLaters] = {}
    for ask in islice((cell.laters or {}).values(), COUNTED_MAX if cell.durable is None else 0):
        kind = ask.message.__class__ if isinstance(ask, Wait) else ask.message or Opaque
        handler = cell.handlers.get(kind)
        if not ask.put_off_ns or is_own_module((cell.kind if handler is None else handler.function).__module__):
            continue
        expired_ns = now_ns - ask.deadline_ns if 0 < ask.deadline_ns < now_ns else None
        asker = ask.cell.name if isinstance(ask, Wait) else ask.process
        first = OpenLaters(kind.__name__, format_id(ask.id), asker, now_ns - ask.put_off_ns, expired_ns, 0)
        group = groups.setdefault((kind.__name__, expired_ns is None), first)
        group.count += 1
        group.expired_ns = expired_ns
    return list(groups.values())[:ROWS_MAX]


def _add_thread(handlers: list[OpenHandlers], call: RunningCall, *, is_left: bool) -> None:
    what = "a handler that has ended" if is_left else "background work"
    key = what, A_THREAD, call.stack
    alike = next((each for each in handlers if (each.message, each.awaits, each.stack) == key), None)
    if alike is not None:
        alike.count += 1
    else:
        number = format_id(call.message_id) if call.message_id else ""
        handlers.append(OpenHandlers(what, number, call.age_ns, A_THREAD, stack=call.stack, is_left=is_left))


def _awaits(wait: Wait, *, has_begun: bool) -> tuple[str, str]:
    """Return the words for a wait, and the actor on which it depends."""
    if wait.target is not None:
        what = "the answer" if wait.reader is None else "the next item"
        return f"{what} of {wait.target.name} to {shown_name(wait.message)}", wait.target.name
    if wait.message is not None and wait.is_pending:  # a `send`, whose value is the queue of the waiting senders
        for waiting, target, _ in wait.value or ():
            if waiting is wait:
                return f"capacity at {target.name}", target.name
    if isinstance(wait.operation, InThread) and not has_begun:
        return A_FREE_THREAD, ""
    return awaited(wait) or A_RESULT, ""


def _text(task: Task) -> str:
    if task.mail.message is None:
        return "on_start" if task.mail is NOTHING else handler_name(task.mail)
    try:
        text = shown_text(task.cell, task.mail.message)
    except Exception:  # the `repr` of a user's value has failed
        return f"{handler_name(task.mail)}(...)"
    return shortened(readable(task.cell.kernel.hooks.masked(text)), TEXT_LENGTH_MAX)
