"""The part of a durable actor that serves `zactor state` and `zactor lost`."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from zactor.durability.export import pieces_of, read_copy, write_copy
from zactor.durability.messages import AdoptState, GetCopy, GiveBack, ListAside, PutCopy, WentBack
from zactor.errors import Failure, Forbidden, Refused
from zactor.kernel.cell import sender_name

if TYPE_CHECKING:
    from zactor.durability.shell import DurableShell

COPIES_MAX = 4
"""Copies that are on their way in or out. A further one ends the oldest, whose command may have gone."""


class CopiesInFlight:
    """The copies of states that commands get or bring in pieces. `pieces` has them by their commands."""

    def __init__(self, name: str) -> None:
        self._name = name
        self.pieces: dict[str, list[bytes]] = {}

    def get(self, sender: str, offset: int, make: Callable[[], list[bytes]]) -> tuple[bytes, int]:
        """Answer a `GetCopy`. `make` returns the pieces of a new copy."""
        copy = self._take(sender) if offset else make()
        if copy[1:]:
            self._keep(sender, copy[1:])
        return copy[0], offset + sum(map(len, copy))

    def put(self, sender: str, message: PutCopy) -> bytes | None:
        """Take a piece. Return the copy if it is whole."""
        copy = self._take(sender) if message.offset else []
        copy.append(message.piece)
        if message.offset + len(message.piece) >= message.size:
            return b"".join(copy)
        self._keep(sender, copy)
        return None

    def _take(self, sender: str) -> list[bytes]:
        if sender not in self.pieces:
            raise Refused(f"{self._name} was restarted meanwhile, or serves too many copies; try again")
        return self.pieces.pop(sender)

    def _keep(self, sender: str, copy: list[bytes]) -> None:
        self.pieces[sender] = copy
        if len(self.pieces) > COPIES_MAX:
            del self.pieces[next(iter(self.pieces))]


class Operating:
    """Answers the commands for one actor."""

    def __init__(self, shell: DurableShell) -> None:
        self._shell = shell
        self.copies = CopiesInFlight(shell.cell.name)

    def serve(self, message: GetCopy | PutCopy | ListAside | GiveBack | AdoptState | WentBack) -> None:
        """Do what a command asks for. The answer waits for the disk, as all answers do."""
        shell = self._shell
        mail = shell.cell.kernel.current
        sender = sender_name(mail) or ""
        value: Any = None
        try:
            if isinstance(message, WentBack):
                shell.continuity.went_back(sender, message)
            elif sender[:1] != "@":
                raise Forbidden(f"only a command may ask that of {shell.cell.name}, and not through {sender}")
            elif isinstance(message, AdoptState):
                shell.continuity.adopt()
            elif isinstance(message, GetCopy):
                value = self.copies.get(sender, message.offset, self._pieces)
            elif isinstance(message, PutCopy):
                if (content := self.copies.put(sender, message)) is not None:
                    shell.restore(read_copy(content))
            elif isinstance(message, GiveBack):
                self._give_back(message)
            else:
                value = tuple(map(shell.parked.about, shell.parked.numbers))
        except Failure as error:
            shell.hold(shell.answer, mail.ask, None, error)
        else:
            shell.hold(shell.answer, mail.ask, value, None)

    def _pieces(self) -> list[bytes]:
        return [each.piece for each in pieces_of(write_copy(self._shell.entries))]

    def _give_back(self, message: GiveBack) -> None:
        shell, number = self._shell, message.number
        if number not in shell.parked.numbers:
            raise Refused(f"no message {shell.cell.name}:{number} is parked; `zactor lost` lists those that are")
        about, kept = shell.parked.about(number), shell.parked.kept(number)
        if message.drop:
            pass
        elif about.target == shell.cell.name:
            shell.handle_kept(kept, about.sender)
        else:
            shell.delivery.add(about.target, kept, shell.entries.opaque(kept))
        shell.parked.remove(number, "message_dropped" if message.drop else "message_given_back")
        shell.must_write = True
