"""The changes of a feed: items of handlers and of steps, resets, and a feed that is replaced.

None of these changes can be undone alone. So a transaction makes them as effects, and a step's batch comes between two
transactions.

Invariant: the items of an attempt stay only if the owner stores the attempt's result. The first batch stores an
`OpenAttempt`. The record that has the result closes it, and any other end takes the items back, unless a run has
given the step up. A flag in the runner would not do, since a crash between the items and the result must lead to a
reset, too.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from zactor.clocks.hlc import WALL_MASK
from zactor.errors import UserError
from zactor.kernel.runtime import class_of
from zactor.stateful.durable.entries import FEED, FEED_SHAPES
from zactor.stateful.feeds.feed import HANDLER, RESET, Feed, fit_items
from zactor.system.checksum import crc32c
from zactor.values.storing import droppable_fields

if TYPE_CHECKING:
    from zactor.stateful.durable.context import DurableContext
    from zactor.stateful.durable.entries import Entries
    from zactor.stateful.durable.step_jobs import StepJob


def feed_of(context: DurableContext) -> Feed:
    """Return the feed of an object, which is read from the entries at its first use."""
    if context.feed is None:
        context.feed = Feed(context.entries)
    return context.feed


def append_items(context: DurableContext, bodies: Sequence[bytes], source: int = HANDLER) -> None:
    """Add items to a feed. The waiting readers get them when this turn is committed."""
    feed = context.feed or feed_of(context)
    shell = context.shell
    kernel = context.cell.kernel
    shell.feed_writer = shell.feed_writer or kernel.hlc
    if feed.head.writer != shell.feed_writer:
        floor = max(feed.floor, shell.store.erased_offset(context.name))
        lot = crc32c(f"{kernel.hlc} {kernel.now_ns}".encode())
        feed.head.begin_span(range(feed.first, feed.last + 1), floor, kernel.hlc & WALL_MASK, lot)
        feed.head.writer = shell.feed_writer
        feed.save_head()
    feed.append(bodies, source, class_of(context.cell.kind).feed_items)
    if shell.readers is not None:
        shell.readers.wake(context)


# --- attempts
def take_batch(context: DurableContext, job: StepJob, bodies: list[bytes]) -> None:
    """Store the next items of an attempt, unless the attempt was replaced or its step is over."""
    runner = context.step_runner()
    if not (runner.job_of(job.key) is job and context.has_step(job.key)):
        runner.replace(job)
        return
    feed = context.feed or feed_of(context)
    if not job.has_emitted:
        job.has_emitted = True
        take_back(context, job.key)  # a restore may have brought the items of another attempt since this one began
        feed.open_attempt(job.key, job.name)
    append_items(context, bodies, feed.attempts[job.key].source)
    context.save()
    if job.signals is not None and job.signals._emitter is not None:
        context.hold(job.signals._emitter.release, bodies)


def before_attempt(context: DurableContext, key: str) -> None:
    """Take back the items of a step, unless the attempt that the owner gives the runner next is running already."""
    if context.step_runner().job_of(key) is None:
        take_back(context, key)


def take_back(context: DurableContext, key: str) -> None:
    """Emit a reset for the open attempt of a step, if there is one."""
    feed = feed_of(context)
    if key in feed.attempts:
        reset = feed.reset_for(key)
        feed.close_attempt(key)
        append_items(context, [reset], RESET)


def close_attempts(context: DurableContext) -> None:
    """Keep the items of each open attempt, at the end of a history."""
    for key in sorted(feed_of(context).attempts):
        keep_items(context, key)


def keep_items(context: DurableContext, key: str) -> None:
    """Make the items of a step final, since its result is stored."""
    feed = feed_of(context)
    if key in feed.attempts:
        feed.close_attempt(key)


# --- a feed as a whole
def begin_anew(context: DurableContext) -> None:
    """Remove the items, for the next run of a key."""
    entries = context.entries
    floor = feed_of(context).floor
    for name in [name for name in entries.values if name[0] == FEED or name == FEED_SHAPES]:
        entries.drop(name)
    follow_on(context, floor)


def follow_on(context: DurableContext, floor: int) -> None:
    """Go on with a feed that has replaced one whose offsets went up to `floor`."""
    shell = context.shell
    context.feed = None
    if floor or FEED in context.entries.values:
        feed = feed_of(context)
        feed.head.floor = max(feed.head.floor, floor)
        feed.head.writer = 0
        feed.save_head()
    if shell.steps is not None:  # their next items would leave a hole
        for job in shell.steps.emitting_jobs(context.name):
            shell.steps.replace(job)
    if shell.readers is not None:
        shell.readers.wake(context)


def fit_feed(context: DurableContext, source: Entries, version: int) -> None:
    """Fit the feed in a state of that version to the present classes. Raises `UserError`."""
    cell = context.cell
    name = cell.kind.__name__
    is_upgrade = version < class_of(cell.kind).version  # perhaps for another reason, so it is no consent
    try:
        dropped = fit_items(source, may_drop=is_upgrade and f"{name}.feed" in droppable_fields.accepted)
    except ValueError as problem:
        hint = (
            f"or give {name} version={version + 1} and deploy with `up --code --drop-field {name}.feed`, which drops "
            "such items and all older ones"
        )
        raise UserError(f"{name} cannot read its feed: {problem}; {hint}") from None
    context.feed = None
    context.must_write = True
    if dropped:  # past the tap: the replay of an entity has no items
        fields = {"feed": context.name, "count": dropped, "because": "the new version cannot read them"}
        cell.kernel.world.log("warning", cell.name, "feed_items_dropped", fields)
