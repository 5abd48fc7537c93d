"""Requests and answers that pass through an actor undecoded: `Actor.forward`, and the fast paths of `Opaque`.

A balancer does not have the classes of the requests, and would gain nothing by decoding and encoding each request. So
the bytes travel on as an `Opaque`, and a callback takes the place of a suspended handler.

All requests of a pool pass one balancer, so the letters are written here directly. Each fast path returns False in any
unusual case, and the ordinary path then does the same with all checks and errors.
"""

from __future__ import annotations

from collections.abc import Callable
from contextvars import Context, copy_context
from functools import partial
from typing import TYPE_CHECKING, Any

from zactor.classes.callables import UNRUN, unrun_error
from zactor.context import Later
from zactor.kernel.cell import SENT_FLAGS, Cell, Mail, RemoteAsk, Wait, asking, without_ask
from zactor.kernel.connections.link import OPEN, PeerLink
from zactor.kernel.formats.wire import (
    CHAIN_LENGTH_MAX,
    CONTROL,
    FRAME_BYTES,
    INDEPENDENT,
    JOB,
    LETTER_BYTES,
    PATIENT,
    REPEATED,
    SHIELDED,
    unwrap,
)
from zactor.message import Opaque, Ref

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

DAY_NS = 86_400_000_000_000
"""How long the target of a `forward` may take for a request that has no deadline."""

PASSED_FLAGS = PATIENT | JOB | INDEPENDENT | REPEATED
"""The flags that a forwarded request keeps."""

FRAMES_MAX = 8
"""An answer takes the fast path only up to this many waiting frames, 2 MiB. Beyond, `backlogs.py` has to count."""


def forward(
    kernel: Kernel,
    cell: Cell,
    later: Later[Any] | None,
    target: Ref[Any],
    message: Opaque,
    done: Callable[[Any, Any, Any], None],
    tag: object,
    is_retry: bool = False,
) -> Wait:
    """Ask `target` on behalf of the asker of `later`, and have `done(tag, answer, error)` called with the result."""
    if message.is_stream and later is not None:
        relayed = kernel.streams.relay(cell, later, target, message)
        relayed.notify = partial(_ended, copy_context(), done, tag)
        return relayed
    mail = without_ask(kernel.current) if later is None else later.mail
    parent = mail.ask
    link = target.peer
    now_ns = kernel.world.now_ns()
    deadline_ns = now_ns + DAY_NS
    depth = 1
    flags = SHIELDED
    if parent is not None:
        deadline_ns = parent.deadline_ns
        depth = parent.depth + 1
        flags = SHIELDED | (parent.flags & PASSED_FLAGS)
    if is_retry:
        flags |= REPEATED
    number = kernel.sequence + 1  # not used up yet: if the fast path fails, `ask` takes this id
    wait = Wait(cell, number, deadline_ns, target, parent, depth, message, flags)
    if link is not None and target.cell is None and post_ask(kernel, link, wait, mail, now_ns):
        kernel.sequence = number
        kernel.pending[number] = wait
        cell.outstanding += 1
        if deadline_ns < kernel.waits.first_deadline_ns or not kernel.waits.first_deadline_ns:
            kernel.waits.watch_deadline(deadline_ns)
    else:
        before = kernel.current
        kernel.current = mail
        try:
            wait = kernel.ask(cell, target, message, deadline_ns - now_ns, None, flags)
        finally:
            kernel.current = before
    wait.mail = mail
    wait.notify = partial(_ended, copy_context(), done, tag)
    return wait


def _ended(variables: Context, done: Callable[[Any, Any, Any], object], tag: object, wait: Wait) -> None:
    result = variables.run(done, tag, wait.value, wait.error)
    if result.__class__ in UNRUN:
        raise unrun_error(result, "the function of self.forward")


def post_ask(kernel: Kernel, link: PeerLink, wait: Wait, cause: Mail, now_ns: int) -> bool:
    """Add the ask of an `Opaque` to the open frame of a link, as `PeerLink.tell` does. False: use `deliver`."""
    lane = link.mail
    message = wait.message
    target = wait.target
    batch = lane.batch
    count = batch.count
    assert isinstance(message, Opaque)
    assert target is not None
    if count >= lane.quota or message.blobs or message.is_stream or wait.depth > CHAIN_LENGTH_MAX:
        return False
    kind = message.name if message.layout is None else message.name + message.layout.mark
    if kind not in lane.kinds:
        return False
    number = wait.id
    parent = wait.parent
    if wait.flags and (parent is None or parent.chain is not None):  # `asking`, written out for speed
        chain = () if parent is None else parent.chain
        asked: Any = (wait.deadline_ns - now_ns, chain, message.is_idempotent, True, wait.flags & SENT_FLAGS, False)
    else:
        asked = asking(wait, now_ns)
    try:
        if cause.size and message is cause.message:  # the decoder of the frame has checked this body
            body = message.body
        else:
            _, body, _ = unwrap(message)
        root = cause.root or number
        batch.add(kind, target.name, wait.cell.name, number, cause.id, root, kernel.hlc, body, asked, trace=cause.trace)
    except Exception:  # the ordinary path raises it again
        return False
    lane.last_ask = number
    if link.ours != OPEN:
        kernel.observers.unsent(wait, cause.id, root)
    if batch.size >= FRAME_BYTES:
        lane.close()
    if not count:  # the first letter of a frame plans the flush
        kernel.peers.touch(link)
    return True


def post_answer(kernel: Kernel, cell: Cell, ask: RemoteAsk, answer: Opaque) -> bool:
    """Add a small `Opaque` answer to the open frame for the asker. Return whether that was possible."""
    link = kernel.peers.links.get(ask.process)
    if link is None or link.ours != OPEN or answer.blobs:
        return False
    lane = link.lanes[CONTROL]
    kind = "$reply" if answer.layout is None else "$reply" + answer.layout.mark
    if answer.layout is not None and kind not in lane.kinds:
        return False
    if len(lane.frames) > FRAMES_MAX:  # the asker may not be reading
        return False
    batch = lane.batch
    cause = kernel.current
    load = cell.load() if ask.wants_load else None
    try:
        _, body, _ = unwrap(answer)
        batch.add(kind, "", cell.name, ask.id, cause.id, cause.root, kernel.hlc, body, None, (), LETTER_BYTES, load)
    except Exception:  # the ordinary path uses the bulk lane, or tells the asker why it gets no answer
        return False
    lane.controls += 1  # as `Lane.post` does: an answer does not count among `Lane.messages`
    if batch.count >= lane.letters_max or batch.size >= FRAME_BYTES:
        lane.close()
    if link not in kernel.peers.due:
        kernel.peers.touch(link)
    return True
