"""Finds what keeps a system from rest once its clients have stopped, and what has grown with their operations.

A loop that an actor has started itself is rest. So a handler counts as unfinished only if a client's request has led to
it, and another actor has sent its message. All handlers count among the holdings, where a loop that multiplies shows.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterable, Iterator
from typing import Any, Literal, NamedTuple

from zactor.account.troubles import Trouble, function_names, node_of, place_of
from zactor.debug.changes.attributes import attributes_of
from zactor.errors import is_own_module
from zactor.kernel.actors.waits import timer_name
from zactor.kernel.cell import Cell, Task
from zactor.kernel.envelopes import shown_name
from zactor.kernel.queries.holdings import all_timers, awaited_streams, generator_of
from zactor.kernel.queries.work import open_laters
from zactor.kernel.scheduler import Kernel
from zactor.message import CLIENT_NUMBER, INCARNATION_BITS, SEQUENCE_BITS
from zactor.system.stacks import suspended_calls
from zactor.values.texts.phrases import counted

GROWTH_MIN = 8
"""A holding has grown only if it has gained so many items in the second half of the clients' time."""

PACE_PERCENT_MIN = 60
"""It must also have kept so much of its gain for each operation. A holding with a bound gains ever less."""

DEVIATIONS = 2
"""A count of messages has risen only if it has gained so many standard deviations of random arrivals."""

_CONTAINERS = (list, dict, set, deque)


class Holding(NamedTuple):
    """Alike things that the actors of a node hold. `name` is their class, message or attribute."""

    node: str
    sort: Literal[
        "children", "timers", "stored timers", "handlers", "unanswered asks", "waiting messages", "items", "files"
    ]
    name: str


class Inventory(NamedTuple):
    """The holdings of all nodes after so many operations, and the `messages` so far, by node and class."""

    operations: int
    counts: Counter[Holding]
    messages: Counter[tuple[str, str]]


def message_name(message: Any) -> str:
    """Return the name of the user's message, which may be wrapped for a durable actor or for its timer."""
    name = shown_name(message)
    return timer_name(message) if name == type(message).__name__ else name


def is_users_message(message: Any) -> bool:
    """Return whether a message is of a user's class, or wraps one."""
    return message_name(message) != type(message).__name__ or not is_own_module(type(message).__module__)


def holdings_of(kernels: Iterable[Kernel]) -> Counter[Holding]:
    """Count all that the actors of some kernels hold. The timers and handlers of zactor's own upkeep are left out."""
    found: Counter[Holding] = Counter()
    for kernel in kernels:
        for cell, message, _ in all_timers(kernel):
            name = timer_name(message)
            # A durable timer that is far ahead is data, such as the end of a reservation.
            is_stored = cell.durable is not None and name not in (cell.firings or ())
            found[Holding(node_of(cell.name), "stored timers" if is_stored else "timers", name)] += is_users_message(
                message
            )
        for cell in kernel.cells.values():
            node = node_of(cell.name)
            if cell.parent is not None:
                found[Holding(node, "children", cell.kind.__name__)] += 1
            handled = filter(is_users_message, (task.mail.message for task in cell.tasks or ()))
            found.update(Holding(node, "handlers", message_name(each)) for each in handled)
            for each in open_laters(cell, kernel.now_ns):
                found[Holding(node, "unanswered asks", each.message)] += each.count
            waiting = cell.waiting_mail() if cell.tasks else ()  # else the actor's next turn takes them
            found.update(Holding(node, "waiting messages", message_name(each.message)) for each in waiting)
            for name, value in () if is_own_module(cell.kind.__module__) else attributes_of(cell.actor).items():
                if isinstance(value, _CONTAINERS):
                    found[Holding(node, "items", name)] += _size_of(value)
    return found


def files_of(kernels: Iterable[Kernel], files: Iterable[tuple[str, str]]) -> Counter[Holding]:
    """Count those `files`, each a folder and a name, that lie in the folder of a user's plain actor."""
    cells = (cell for kernel in kernels for cell in kernel.cells.values())
    nodes = {
        each.folder: node_of(each.name) for each in cells if not (each.durable or is_own_module(each.kind.__module__))
    }
    return Counter(Holding(nodes[folder], "files", "on the disk") for folder, _ in files if folder in nodes)


def _size_of(container: Any) -> int:
    """Count the items of a container, and those of the containers in it."""
    items = dict.values(container) if isinstance(container, dict) else container
    return len(container) + sum(len(each) for each in items if isinstance(each, _CONTAINERS))


def growing(first: Inventory, half: Inventory, last: Inventory) -> Iterator[Trouble]:
    """Yield the holdings that have grown with the operations. Data may grow on purpose, so that is only a remark."""
    early_operations = half.operations - first.operations
    late_operations = last.operations - half.operations
    for holding, count in last.counts.items():
        early = half.counts[holding] - first.counts[holding]
        late = count - half.counts[holding]
        if late >= GROWTH_MIN and 100 * late * early_operations >= PACE_PERCENT_MIN * early * late_operations:
            node, sort, name = holding
            kind = f"{node}.{name} grew" if sort == "items" else f"the {sort} {name} of {node} grew"
            sizes = f"from {first.counts[holding]:,} to {count:,}{' items' if sort == 'items' else ''}"
            yield Trouble(
                sort="remark" if sort in ("items", "files", "stored timers") else "unrest",
                kind=kind,
                what=f"{kind} {sizes} in {counted(last.operations, 'operation')}",
                allow=(node,) if sort == "files" else (name, node),
                actor=node,
            )


def quickening(
    first: Inventory, half: Inventory, late: Counter[tuple[str, str]], last: Inventory
) -> dict[tuple[str, str], int]:
    """Return the messages that come ever more often, with their counts in the second half of the load.

    `late` has the messages up to the middle of that half. A loop that has only begun late is steady by then.
    """
    early = half.messages - first.messages
    third = late - half.messages
    found = {}
    for key, fourth in (last.messages - late).items():
        gain = fourth - third[key]
        is_no_chance = gain > 0 and gain**2 >= DEVIATIONS**2 * (fourth + third[key])
        if is_no_chance and 0 < 2 * early[key] <= third[key] + fourth and 5 * gain >= third[key]:
            found[key] = third[key] + fourth
    return found


def endless_traffic(node: str, message: str, count: int, span_s: float) -> Trouble:
    """Describe messages that have become more with the operations, and still come. So many came in the last span."""
    return Trouble(
        sort="unrest",
        kind=f"the messages {message} to {node} multiply",
        what=f"the messages {message} to {node} have multiplied with the operations, and have not ended",
        allow=(message, node),
        actor=node,
        detail=f"{count:,} came in the last {span_s:.1f} s",
    )


def unfinished_in(kernels: Iterable[Kernel]) -> dict[tuple[str, str, int], Trouble]:
    """Describe the messages that wait and the handlers that are no loops, each by its sort, actor and id."""
    kernels = list(kernels)
    read = {each for kernel in kernels for each in awaited_streams(kernel)}  # their readers count
    found = {}
    for cell in (cell for kernel in kernels for cell in kernel.cells.values()):
        for task in cell.tasks or ():
            if _is_for_client(task) and task.mail.id not in read:
                found["handler", cell.name, task.mail.id] = _open_handler(cell, task)
        if cell.waiting_count():
            backlog = _backlog(cell)
            found |= {("message", cell.name, mail.id): backlog for mail in cell.waiting_mail()}
    return found


def _is_for_client(task: Task) -> bool:
    mail = task.mail
    is_own = mail.sender is not None and mail.sender in (task.cell, task.cell.parent)
    return mail.root >> SEQUENCE_BITS + INCARNATION_BITS == CLIENT_NUMBER and not is_own


def _open_handler(cell: Cell, task: Task) -> Trouble:
    generator = generator_of(task)
    calls = suspended_calls(generator or task.coroutine)
    name = message_name(task.mail.message)
    work = f"{'handler' if generator is None else 'stream'} of {name}"
    return Trouble(
        sort="unrest",
        kind=f"a {work} in {node_of(cell.name)} does not end",
        what=f"a {work} in {cell.name} has not ended",
        allow=(name, *function_names(calls), node_of(cell.name)),
        actor=cell.name,
        detail=f"it waits in {place_of(calls[0])}" if calls else "",
    )


def _backlog(cell: Cell) -> Trouble:
    name = message_name(next(cell.waiting_mail()).message)
    return Trouble(
        sort="unrest",
        kind=f"the mailbox of {node_of(cell.name)} does not empty",
        what=f"the mailbox of {cell.name} has not emptied",
        allow=(name, node_of(cell.name)),
        actor=cell.name,
        detail=f"it still has {counted(cell.waiting_count(), 'message')}, and the first is {name}",
    )
