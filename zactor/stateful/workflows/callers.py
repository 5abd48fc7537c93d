"""Gives the result of a run to clients, and to the workflows that wait for the run.

A workflow that asks is a row in the table `ASKERS` of the asked run, by the asker's address and the ask's idempotency
key.
"""

from __future__ import annotations

from collections.abc import Mapping
from itertools import islice
from typing import TypeAlias

from zactor.errors import ActorFailed, AskCycle, Failure, Overloaded, parked_answer
from zactor.kernel.addresses import NotYet, run_mark_in
from zactor.kernel.cell import chain_of
from zactor.message import SEQUENCE_BITS, Message, Ref
from zactor.stateful.durable.context import DurableContext
from zactor.stateful.durable.durable_asks import AskProbe, DurableAsk, answer_of, failure_of
from zactor.stateful.durable.stored_errors import error_from
from zactor.stateful.entities.messages import NoSuchEntity
from zactor.stateful.workflows.capacity import ASK_OVERHEAD, ASKERS_MAX, SentAmounts
from zactor.stateful.workflows.execution import Execution
from zactor.stateful.workflows.history import (
    ASK,
    ASKERS,
    DONE,
    ENDED,
    HISTORY,
    PARKED,
    REFUSED,
    RUNNING,
    RunHeader,
    last_turn,
    stored,
)
from zactor.stateful.workflows.messages import GetResult, RunCancelled, RunParked
from zactor.stateful.workflows.retention import expiry_ns
from zactor.stateful.workflows.run_state import RunState
from zactor.table import Table
from zactor.values.storing.stored import loads

ANSWERS_MAX = 1_000
"""Workflows that one handler answers at the end of a run."""

RING_LENGTH_MAX = 64
"""Asks of a ring that is still found."""

RUN_MARK_MAX = (1 << SEQUENCE_BITS) - 1
"""The highest number that a client may write into the chain of an ask."""

_Askers: TypeAlias = "Table[tuple[str, str], str]"

AskPath: TypeAlias = tuple[tuple[str, str], ...]
"""A chain of asks between waiting runs. An entry has the asker's address, and the ask's idempotency key."""


def result_of(run: RunState, asked: type[Message[object]] = GetResult) -> object:
    """Answer `GetResult`, or the first message. Raises `NotYet` for an asker that is to wait.

    `NotYet` carries the run's mark, and the repeated ask brings that mark back: see `zactor.kernel.addresses`.
    """
    run.check_started()
    header = run.header
    name = run.context.name
    asker = run.context.asker
    mark = mark_of(header)
    awaited_mark = run_mark_in(chain_of(run.context.cell.kernel.current.ask))
    if awaited_mark not in (0, mark):
        raise NoSuchEntity(f"a new run of {name} has replaced the run that this call waited for, and its result")
    if header.status in ENDED:
        run.values.check()
        return _outcome_of(name, header.status, run.attributes[HISTORY])
    if asker is not None:
        _add_asker(name, run.table(ASKERS), asker, asked)
        probe(run, ((asker.asker, asker.key),))
    elif header.status == PARKED:
        raise parked_error(name, header)
    raise NotYet(f"{name} has not ended", str(mark))


def mark_of(header: RunHeader) -> int:
    """Return the number that tells the runs of a key apart. The nonce would change with `continue_as_new`."""
    return header.started_ns % RUN_MARK_MAX + 1


def parked_error(address: str, header: RunHeader) -> RunParked:
    """Return the error for those who wait for a parked run."""
    return RunParked(parked_answer(address, header.place, header.error))


def probe(run: RunState, path: AskPath) -> None:
    """Follow the asks of this run, if the last ask of a path waits for this run."""
    if run.header.status == RUNNING and path[-1] in run.attributes.get(ASKERS, ()):
        execution = run.load()
        run.save_header()
        if execution is not None:
            _follow_asks(run.context, execution, path)


def answer_askers(run: RunState, sent: SentAmounts) -> None:
    """Answer the waiting workflows. The run's timer comes back for further askers, and at last for the erasure."""
    if askers := run.attributes.get(ASKERS):
        _answer_some(run, askers, sent.copy())
    if not askers:
        run.attributes.pop(ASKERS, None)
    run.set_alarm(run.now_ns if askers else max(run.now_ns, expiry_ns(run.header, run.entity.retention)))


def _outcome_of(address: str, status: str, history: Mapping[int, bytes]) -> object:
    """Return the result of a run that has ended. Raises the run's `Refused`, or `RunCancelled`."""
    turn = last_turn(history)
    assert turn is not None, "a turn has ended it"
    if status == DONE:
        return loads(turn.outcome)
    raise error_from(turn.outcome) if status == REFUSED else RunCancelled(f"{address} was cancelled")


def _add_asker(address: str, askers: _Askers, ask: DurableAsk, asked: type[Message[object]]) -> None:
    """Note a workflow that waits for the end of a run. Raises `Overloaded`."""
    if len(askers) >= ASKERS_MAX:
        raise Overloaded(f"{ASKERS_MAX:,} workflows wait for {address} already")
    askers[ask.asker, ask.key] = asked.wire


def _answer_some(run: RunState, askers: _Askers, sent: SentAmounts) -> None:
    """Answer and remove as many askers as the outboxes take from this transaction, which has `sent` others."""
    context = run.context
    for (asker, key), wire in list(islice(askers.items(), ANSWERS_MAX)):
        try:
            handler = context.cell.wires.get(wire)
            answer = answer_of(key, GetResult if handler is None else handler.message, result_of(run))
        except (Failure, TypeError) as problem:
            answer = failure_of(key, problem if isinstance(problem, Failure) else ActorFailed(str(problem)))
        if not sent.add(asker, len(stored(answer)) + ASK_OVERHEAD):
            return
        context.tell(Ref(asker), answer)
        del askers[asker, key]


def _follow_asks(context: DurableContext, execution: Execution, path: AskPath) -> None:
    """Send a probe along each ask that a run awaits. Fail one ask of a ring (Chandy, Misra and Haas 1983)."""
    for promise in execution.awaited:
        edge = (context.name, promise.key)
        command = promise.command
        if edge in path:
            ring = path[path.index(edge) :]
            text = " -> ".join(asker for asker, _ in (*ring, edge))
            asker, key = min(ring)
            context.tell(Ref(asker), failure_of(key, AskCycle(text)))
        elif command.sort == ASK and ":" in command.target and len(path) < RING_LENGTH_MAX:
            context.tell(Ref(command.target), AskProbe(path=(*path, edge)))
