"""A workload: an actor that behaves like a user of a system, and records its requests and their answers.

A kind subclasses `Workload` in its folder, with links as in any actor, and with a `run` that never ends. The workload
logs each operation **before** sending it, and again when the outcome is known. The trial builds the history for the
judges from these log events. So a workload works alike in a simulation and in a live topology.
"""

from __future__ import annotations

from typing import Any, ClassVar, Literal

from zactor.actor import Actor, on
from zactor.message import Message

__wire__ = "zactor"

# The log events from which a trial builds the history.
INVOKED = "operation_invoked"
ANSWERED = "operation_answered"
FAILED = "operation_failed"
UNKNOWN = "operation_unknown"

FINISHED = "workload_finished"
"""The log event of a client whose `run` has ended."""

BAD_ANSWER = "bad_answer"
"""The log event for an answer that is wrong by itself, whatever else has happened."""


class Work(Message[None]):
    """The message by which a workload tells itself to begin `run`."""


class Workload(Actor):
    """A test client for `zactor sim` and `zactor chaos`, which records its operations for the checkers (judges).

    In your subclass, declare links to the nodes under test, and implement `run`. Call `invoke` before each request.
    Afterwards, record the outcome with `answered`, `failed` or `unknown`.

    The test option `clients` sets how many instances of the workload run at once. Each instance has a
    different `number`, starting from 0.
    """

    number: int = 0

    model: ClassVar[str] = "register"
    """The name of the model that describes the correct behavior of the system under test.

    The checkers compare the recorded operations with this model. `zactor judge --help` lists the models.
    """

    needed: ClassVar[tuple[str, ...]] = ()
    """The names of the operations that must succeed after the faults have ended.

    By default, the test requires this only of operations that have succeeded earlier in the run. The operations that
    you name here must succeed in any case.
    """

    beside_group: ClassVar[tuple[str, ...]] = ()
    """The names of the operations that the workload sends to nodes outside the replicated group under test.

    This matters if the test forces the group to recover (`recover`). The group may then lose its recent operations, so
    the checkers accept such a loss. They do not accept the loss of the operations that you name here.
    """

    _late_answers: ClassVar[tuple[str, ...]] = ()
    """The functions whose client cleans up before it returns the answer. The state may be replaced meanwhile."""

    last_client: ClassVar[str] = ""
    """A second workload that runs alone at the end of the test. Name it like a node's `kind` in a topology file.

    That workload starts after the faults have ended and the regular clients have stopped, so it can read the final
    state for a checker. Its `run` method must return within the time that the system gets to recover from the faults.
    """

    _operations = 0

    def on_start(self) -> None:
        """Start the method `run`. A subclass that overrides `on_start` must call `super().on_start()`."""
        self.tell(self.ref, Work())

    @on(interleave=True)
    async def work(self, message: Work) -> None:  # noqa: ARG002 - the message has no fields
        """Call your method `run`. If that method returns, log that the workload has finished.

        The workload triggers this handler itself when it starts, so you do not need to call it.
        """
        await self.run()
        _record(self, "info", FINISHED)

    async def run(self) -> None:
        """Send requests to the system under test, one after another, in an endless loop. Subclasses implement this."""
        raise NotImplementedError(
            f"{type(self).__name__} must define the method `run`, which performs the operations of its clients"
        )

    def invoke(self, function: str, *arguments: Any, key: str = "") -> int:
        """Record the start of an operation, and return its id. Call this before you send the request.

        To record the outcome later, pass the id to `answered`, `failed` or `unknown`.
        """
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
        """Record that an operation's outcome is unknown, for example after a timeout.

        The operation may have taken effect already, may take effect later, or may never take effect.
        """
        _record(self, "info", UNKNOWN, operation=operation, because=str(because))

    def bad_answer(self, because: str) -> None:
        """Report an answer that no correct system gives. The test then ends with the verdict "violation"."""
        _record(self, "error", BAD_ANSWER, because=because)


def _record(client: Workload, level: Literal["info", "error"], event: str, **fields: object) -> None:
    """Log an event of the history as zactor's own event. Judges ignore an event of that name from `self.log`."""
    cell = client._cell
    cell.kernel.log(level, cell, event, fields)
