"""A workload: an actor that behaves like a user of a system, and records its requests and their answers.

Subclass it in a kind's folder, link it as any actor, and give it a `run` that goes on for ever. Each operation is
written down **before** it is sent, and again when its outcome is known; from these log events whoever runs it has
the history that judges read. So it is the same in a simulation and in a topology that runs.
"""

from __future__ import annotations

from typing import Any, ClassVar, Literal

from zactor.actor import Actor, on
from zactor.message import Message

__wire__ = "zactor"

INVOKED, ANSWERED, FAILED, UNKNOWN = "operation_invoked", "operation_answered", "operation_failed", "operation_unknown"
"""The log events of a history."""

FINISHED = "workload_finished"
"""The log event of a client whose `run` has ended."""

BAD_ANSWER = "bad_answer"
"""The log event of an answer that is wrong by itself, whatever else happened."""


class Work(Message[None]):
    """A message to oneself: begin."""


class Workload(Actor):
    """A client of `zactor sim` and `zactor chaos`, which records its operations for the judges.

    A subclass has links to the nodes that it uses, and implements `run`. It calls `invoke` before each request, and
    then `answered`, `failed` or `unknown`. A trial runs `clients` of them at once, each with its `number` from 0 on.
    """

    number: int = 0

    model: ClassVar[str] = "register"
    """The model by which its operations are judged: `zactor judge --help` lists the models."""

    needed: ClassVar[tuple[str, ...]] = ()
    """Functions that must succeed after the healing, even if the faults let none of their calls succeed before."""

    beside_group: ClassVar[tuple[str, ...]] = ()
    """Functions that a node outside of the replicated group answers. A simulated `recover` loses none of them."""

    last_client: ClassVar[str] = ""
    """The kind of another workload, which runs alone when the faults are over and these clients have gone. Its `run`
    has to end within the time of healing. It can read all that is left, for a judge."""

    _operations = 0

    def on_start(self) -> None:
        """Start `run`. A subclass with an `on_start` of its own calls this one, too."""
        self.tell(self.ref, Work())

    @on(interleave=True)
    async def work(self, message: Work) -> None:  # noqa: ARG002 - it has no fields
        """Work until the end."""
        await self.run()
        _record(self, "info", FINISHED)

    async def run(self) -> None:
        """Make the client's operations, one after another, for ever."""
        raise NotImplementedError(f"{type(self).__name__} has no `run`, which makes the operations of its clients")

    def invoke(self, function: str, *arguments: Any, key: str = "") -> int:
        """Record an operation before it is sent. Return its number."""
        self._operations += 1
        _record(self, "info", INVOKED, operation=self._operations, function=function, arguments=arguments, key=key)
        return self._operations

    def answered(self, operation: int, result: Any = None) -> None:
        """Record the answer of an operation."""
        _record(self, "info", ANSWERED, operation=operation, result=result)

    def failed(self, operation: int, because: object) -> None:
        """Record that an operation certainly did not happen."""
        _record(self, "info", FAILED, operation=operation, because=str(because))

    def unknown(self, operation: int, because: object) -> None:
        """Record that it is unknown whether an operation happened, or will."""
        _record(self, "info", UNKNOWN, operation=operation, because=str(because))

    def bad_answer(self, because: str) -> None:
        """Record an answer that no correct system gives."""
        _record(self, "error", BAD_ANSWER, because=because)


def _record(client: Workload, level: Literal["info", "error"], event: str, **fields: object) -> None:
    """Log an event of the history as one of zactor's own. Judges ignore an event of `self.log` with such a name."""
    cell = client._cell
    cell.kernel.log(level, cell, event, fields)
