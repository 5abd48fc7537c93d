"""The work that an actor puts off for a process that is slow to read answers. `backlogs.py` decides when.

Holding the whole mailbox would let one slow reader stop the actor for everybody. So only the messages of that process
move to a separate queue, in their order, and the messages of all others pass. When the process has caught up, the
messages return a turn's worth at a time. Returning all at once would mean sorting all again after the next few answers.

A class of messages is *heavy* if its answers have piled up. Where no order has to be kept, only heavy messages wait:
their interleaved handlers are not resumed, while an `INDEPENDENT` ask of another class passes.

A recording has the order in which the actor was fed, so a replay needs almost none of this. Only a message in the queue
of a handler was fed already, so removing such a message is an input, `deferred`. Begin with `begin_turn`.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from zactor.kernel.cell import BatchAsk, Cell, Mail, Wait
from zactor.kernel.formats.wire import INDEPENDENT
from zactor.message import BUILT_IN, Message, Opaque

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

EVERYBODY = "*"
"""Stands for all other processes. No process has this name."""


class ReadersBehind(Message[None], wire=f"{BUILT_IN}ReadersBehind"):
    """Tells an actor that holds requests in `Later`s not to begin these messages of these senders."""

    senders: tuple[str, ...]
    messages: tuple[str, ...]


_NOBODY_IS_BEHIND = ReadersBehind(senders=(), messages=())


class DeferredWork:
    """The messages and results that one actor has put off. `count` is the number of the messages."""

    def __init__(self, kernel: Kernel, cell: Cell) -> None:
        self._kernel = kernel
        self._cell = cell
        self.count = 0
        self._processes: set[str] = set()  # the processes that are deferred now
        self._queues: dict[str, OrderedDict[int, Mail]] = {}  # by process, then by id; none is empty
        self._results: list[tuple[Wait | None, Any, BaseException | None]] = []
        self._returned_until = 0  # the value of `Cell.handled` at which the returned messages are done
        self._heavy: set[str] = set()  # wire names
        self._told = _NOBODY_IS_BEHIND

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two passes."""
        assert all(self._queues.values()), "an empty queue is removed, so that new messages of its process pass"
        assert self.count == sum(map(len, self._queues.values())), "`count` counts the queues"
        assert self._processes or not self._results, "results are put off only while a process is deferred"

    def defer(self, process: str, asked: object) -> None:
        """Begin no more work for a process, and end the current turn. The class of `asked` is heavy from now on."""
        name = _name_of(asked)
        if process not in self._processes or name not in self._heavy:
            self._processes.add(process)
            self._heavy.add(name)
            self._cell.must_defer = True
            self._kernel.schedule(self._cell)

    def resume(self, process: str) -> None:
        """Go on with the work for a process."""
        self._processes.discard(process)
        cell = self._cell
        if self._results:  # `sort_results` puts off again what is still deferred
            cell.inputs = deque((*self._results, *(cell.inputs or ())))
            self._results = []
        self._tell_actor()
        self._kernel.schedule(cell)

    def forget_results(self) -> None:
        """Drop the deferred results, since a restart or a stop has closed the handlers."""
        self._results = []
        self._told = _NOBODY_IS_BEHIND

    def _is_deferred(self, process: str) -> bool:
        return process in self._processes or EVERYBODY in self._processes

    # --- messages that arrive or leave
    def takes(self, process: str, mail: Mail) -> bool:
        """Return whether a new message of a process has to wait here."""
        # While the mailbox is not sorted, earlier messages are still there; sorting puts them in front.
        return (process in self._queues or self._is_deferred(process)) and not self._may_pass(mail)

    def _may_pass(self, mail: Mail) -> bool:
        is_independent = mail.ask is not None and mail.ask.flags & INDEPENDENT
        return bool(is_independent) and _name_of(mail.message) not in self._heavy

    def count_of(self, process: str) -> int:
        """Return the number of the messages of a process."""
        return len(self._queues.get(process, ()))

    def add(self, process: str, mail: Mail) -> None:
        """Keep a message that has just arrived."""
        self._queues.setdefault(process, OrderedDict())[mail.id] = mail
        self.count += 1

    def find(self, number: int, process: str) -> Mail | None:
        """Return the deferred ask that a process has sent with this id, or None."""
        mail = self._queues[process].get(number) if process in self._queues else None
        return None if mail is None or mail.ask is None else mail

    def remove(self, number: int, process: str) -> Mail:
        """Remove and return a message."""
        mail = self._queues[process].pop(number)
        self.count -= 1
        if not self._queues[process]:
            del self._queues[process]
        return mail

    def heads(self) -> list[Mail]:
        """Return the first message of each process."""
        return [next(iter(queue.values())) for queue in self._queues.values()]

    def __iter__(self) -> Iterator[Mail]:
        return (mail for queue in self._queues.values() for mail in queue.values())

    # --- turns
    def begin_turn(self) -> None:
        """Move messages and results out of the actor's queues, or back, before the turn takes any."""
        cell = self._cell
        if cell.must_defer:
            cell.must_defer = False
            self._take_from_mailbox()
            self._take_from_handlers()
            self._tell_actor()
        self.sort_results()
        if self._may_return():
            self._return_some()
        if not (self._processes or self._queues):
            cell.deferred = None

    def has_work(self) -> bool:
        """Return whether another turn would sort or return messages."""
        return self._cell.must_defer or self._may_return()

    def sort_results(self) -> None:
        """Put off the results for interleaved handlers whose askers are deferred."""
        inputs = self._cell.inputs
        if not inputs or not self._processes:
            return
        for _ in range(len(inputs)):
            entry = inputs.popleft()
            wait, _, _ = entry
            if self._waits_for_reader(wait):
                self._results.append(entry)
            else:
                inputs.append(entry)

    def _waits_for_reader(self, wait: Wait | None) -> bool:
        task = None if wait is None or wait.others else wait.task
        # A handler that holds the mailbox or a place would keep other callers waiting, so such a handler goes on.
        if task is None or task.busy or task.on_end is not None:
            return False
        ask = task.mail.ask
        if ask is None or ask.__class__ is BatchAsk or not ask.process:
            return False
        return self._is_deferred(ask.process) and _name_of(task.mail.message) in self._heavy

    def _deferred_process_of(self, mail: Mail) -> str:
        """Return the sender's process if the message has to wait, or ""."""
        if not mail.size or self._may_pass(mail):
            return ""
        process = self._kernel.peers.process_of(mail.sender) if mail.ask is None else mail.ask.process
        return process if process and self._is_deferred(process) else ""

    def _take_from_mailbox(self) -> None:
        cell = self._cell
        leaving = [mail for mail in cell.mailbox if self._deferred_process_of(mail)]
        if not leaving:
            return
        for mail in reversed(leaving):  # the tap counts places from the head
            self._kernel.observers.withdrawn(cell, mail)
        cell.mailbox = deque(mail for mail in cell.mailbox if not self._deferred_process_of(mail))
        self._put_in_front(leaving)

    def _take_from_handlers(self) -> None:
        dispatcher = self._cell.dispatcher
        if dispatcher is None:
            return
        leaving = [mail for mail in dispatcher if self._deferred_process_of(mail)]
        if not leaving:
            return
        numbers = [mail.id for mail in leaving]
        self._kernel.observers.input(self._cell, "deferred", *numbers)
        for number in numbers:
            dispatcher.unqueue(number)
        self._put_in_front(leaving)

    def _put_in_front(self, mails: list[Mail]) -> None:
        for mail in reversed(mails):
            process = self._deferred_process_of(mail)
            self.add(process, mail)
            self._queues[process].move_to_end(mail.id, last=False)

    def _may_return(self) -> bool:
        """Return whether more messages can return. The messages that returned last have to be done first."""
        cell = self._cell
        is_idle = cell.waiting_count() == self.count
        if cell.held or not (is_idle or cell.handled >= self._returned_until):
            return self._is_batch_short()
        return any(not self._is_deferred(process) for process in self._queues)

    def _is_batch_short(self) -> bool:
        """Return whether the mailbox has too few messages for a batch, and more could return."""
        cell = self._cell
        if cell.held or cell.dispatcher is None or cell.dispatcher.count:
            return False
        is_short = len(cell.mailbox) < cell.dispatcher.batch_max
        return is_short and any(not self._is_deferred(process) for process in self._queues)

    def _return_some(self) -> None:
        kernel = self._kernel
        cell = self._cell
        count_max = cell.turn_messages
        if cell.dispatcher is not None:
            count_max = max(count_max, cell.dispatcher.batch_max)
        for process in [each for each in self._queues if not self._is_deferred(each)]:
            queue = self._queues[process]
            for _ in range(min(count_max, len(queue))):
                cell.came += 1
                kernel.mailroom.push(cell, self.remove(next(iter(queue)), process))
        kernel.observers.returned(cell)
        self._returned_until = cell.handled + cell.waiting_count() - self.count

    def _tell_actor(self) -> None:
        """Send `ReadersBehind` to an actor with such a handler, if the notice has changed."""
        cell = self._cell
        if ReadersBehind not in cell.handlers:
            return
        asks = [ask for ask in (cell.laters or {}).values() if ask.process and self._is_deferred(ask.process)]
        last_links = [ask.chain[-1] for ask in asks if ask.chain]
        senders = tuple(sorted({asker for asker, _ in last_links}))
        notice = ReadersBehind(senders=senders, messages=tuple(sorted(self._heavy))) if senders else _NOBODY_IS_BEHIND
        if notice != self._told:
            self._told = notice
            self._kernel.push_due(cell, Mail(notice, 0, 0, 0, 0, cell.name))


def _name_of(asked: object) -> str:
    """Return the wire name of a message or of a class of messages; "" for anything else."""
    name: str = asked.name if isinstance(asked, Opaque) else getattr(asked, "wire", "")
    return name
