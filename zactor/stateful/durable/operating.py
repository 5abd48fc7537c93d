"""The part of a shell that serves `zactor state` and `zactor lost`."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from zactor.clocks.hlc import WALL_MASK
from zactor.errors import Forbidden, Refused, Unhandled
from zactor.kernel.cell import sender_name
from zactor.stateful.durable.export import pieces_of, read_copy
from zactor.stateful.durable.kept_values import FAILURE, kept_in, layouts_in, shapes_in
from zactor.stateful.durable.messages import (
    AdoptState,
    GetCopy,
    GiveBack,
    KeptPage,
    ListAside,
    PutCopy,
    ReadKept,
    RemoveTimers,
    WentBack,
)
from zactor.stateful.durable.state_store import DurableRequest
from zactor.stateful.durable.timers import removable
from zactor.stateful.holds.messages import ListDue
from zactor.stateful.sql.scans.messages import ScanState

if TYPE_CHECKING:
    from zactor.stateful.durable.shell import DurableShell

KEPT_PAGE_SIZE = 2 << 20
"""Bytes of the values in one answer to `ReadKept`, unless one has more."""

_IN_THE_STORE = b"\xff"
"""The beginning of a `start` that is the store's own. No name of an entry has this byte."""

COPIES_MAX = 4
"""Exports that may be in transfer at once. A further export ends the oldest, whose command may have gone."""


class ExportsInFlight:
    """The exports that commands fetch or bring in pieces. `pieces` has the pieces for each command."""

    def __init__(self, name: str) -> None:
        self._name = name
        self.pieces: dict[str, list[bytes]] = {}

    def get(self, sender: str, offset: int, make: Callable[[], list[bytes]]) -> tuple[bytes, int]:
        """Answer a `GetCopy`. `make` returns the pieces of a new export."""
        export = self._take(sender) if offset else make()
        if export[1:]:
            self._keep(sender, export[1:])
        return export[0], offset + sum(map(len, export))

    def put(self, sender: str, message: PutCopy) -> bytes | None:
        """Take a piece. Return the whole export after the last piece."""
        export = self._take(sender) if message.offset else []
        export.append(message.piece)
        if message.offset + len(message.piece) >= message.size:
            return b"".join(export)
        self._keep(sender, export)
        return None

    def _take(self, sender: str) -> list[bytes]:
        if sender not in self.pieces:
            raise Refused(
                f"cannot finish copying the state: {self._name} was restarted during the transfer, "
                "or is serving too many exports at once; try again"
            )
        return self.pieces.pop(sender)

    def _keep(self, sender: str, export: list[bytes]) -> None:
        self.pieces[sender] = export
        if len(self.pieces) > COPIES_MAX:
            del self.pieces[next(iter(self.pieces))]


def check_is_command(request: DurableRequest, node: str) -> None:
    """Raise `Forbidden` unless a request comes straight from a command or a client."""
    sender = sender_name(request.mail) or ""
    if sender[:1] != "@":
        raise Forbidden(f"{node} accepts this request only from the command line or a client, not from {sender}")


class Operating:
    """Answers the commands for one shell."""

    __slots__ = ("_shell", "exports")

    def __init__(self, shell: DurableShell) -> None:
        self._shell = shell
        self.exports = ExportsInFlight(shell.store.node)

    def serve(self, request: DurableRequest) -> Any:
        """Carry out a command. Raises a `Failure`. The answer waits for the commit, as all answers do."""
        shell = self._shell
        message = request.message
        sender = sender_name(request.mail) or ""
        if isinstance(message, WentBack):
            return shell.continuity.went_back(sender, shell.store.sender_entry(request.slot, sender), message)
        check_is_command(request, shell.store.node)
        match message:
            case AdoptState():
                return shell.continuity.adopt()
            case ListAside():
                return tuple(map(shell.parked.about, sorted(shell.parked.numbers)))
            case ListDue():
                return shell.store.due_work(message.start)
            case ReadKept():
                return self._read_kept(message)
            case RemoveTimers():
                return self._remove_timers(message.message)
            case GiveBack():
                return self._give_back(message)
            case GetCopy():
                export = shell.store.activate(request.key).export
                return self.exports.get(sender, message.offset, lambda: [each.piece for each in pieces_of(export())])
            case ScanState():
                return self.exports.get(f"{sender} {message.scan}", message.offset, lambda: shell.store.page(message))
            case PutCopy():
                return self._put(request.key, sender, message)
        raise Unhandled(f"{type(message).__name__} is not an operator's command")

    def _read_kept(self, message: ReadKept) -> KeptPage:
        """Answer a `ReadKept` from the entries, and then from the outboxes that the store has elsewhere."""
        values = self._shell.entries.values
        if not message.marks:
            return KeptPage(shapes_in(values), [], None, layouts_in(values))
        if message.start.startswith(_IN_THE_STORE):
            page, start = self._shell.store.read_outboxes(message.marks, message.start.removeprefix(_IN_THE_STORE))
            return KeptPage({}, page, None if start is None else _IN_THE_STORE + start)
        found = dict(kept_in(values, message.marks, self._shell.cell.kernel.hlc & WALL_MASK))
        page = []
        size = 0
        for name in sorted(name for name in found if name.encode() >= message.start):
            size += len(found[name].body) + 100
            if page and size > KEPT_PAGE_SIZE:
                return KeptPage({}, page, name.encode())
            page.append(found[name])
        return KeptPage({}, page, None if message.marks == (FAILURE,) else _IN_THE_STORE)

    def _remove_timers(self, message: str) -> int:
        context = self._shell.store.activate("")
        numbers = removable(context.entries, message)
        for number in numbers:
            context.timers.end(number)
        self._shell.must_write |= bool(numbers)
        return len(numbers)

    def _put(self, key: str, sender: str, message: PutCopy) -> None:
        shell = self._shell
        context = shell.store.activate(key)
        if (content := self.exports.put(sender, message)) is not None:
            context.restore(read_copy(content))
            shell.cell.kernel.log("info", shell.cell, "state_restored", {})

    def _give_back(self, message: GiveBack) -> None:
        shell = self._shell
        parked = self._shell.parked
        number = message.number
        if number not in parked.numbers:
            raise Refused(
                f"there is no parked message with the id {parked.id_of(number)}; "
                "`zactor lost` lists the parked messages"
            )
        about = parked.about(number)
        kept = parked.kept(number)
        if message.drop:
            pass
        elif (key := shell.store.key_of(about.target)) is not None:
            context = shell.store.activate(key)
            if (error := context.open()) is not None:
                raise error
            context.handle_kept(kept, about.sender, shell.entries)
        else:
            sender = shell.store.sender(about.sender)
            shell.delivery.add(about.target, kept, shell.entries.opaque(kept), sender, parked.slot_of(number))
        parked.remove(number, "message_dropped" if message.drop else "message_given_back")
        shell.must_write = True
