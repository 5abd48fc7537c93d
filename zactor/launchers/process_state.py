"""A process of a run over all its incarnations, with its nodes, as the launcher sees them.

A node is **wanted** unless somebody stopped it, and **finished** once it has ended by itself. A restarted process has
only its wanted nodes that are not finished.
"""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Collection, Mapping

import msgspec

from zactor.kernel.actors.stopping import KILLED, UNFINISHED
from zactor.launchers.local import Handle
from zactor.live.book import BookEntry
from zactor.live.faults import ProcessFault
from zactor.live.process import ProcessReport
from zactor.supervision import Restarts, Supervision
from zactor.topology.model import Instance, Process
from zactor.topology.stopping import ENDING_S
from zactor.units import format_duration

STOP_S = 1.5
"""Seconds for a process to stop before it is killed, if none of its nodes has begun."""

STOPPED_FILE = "stopped.json"
"""A file in a run's folder, for `down`: the `RequestOutcome` of the run's end, if the stop of a node was cut short."""


class RequestOutcome(msgspec.Struct):
    """The outcome of a request for nodes: for each a word such as `stopped`, or the reason of the failure.

    `late`: something failed because the time was over. `cut_short`: the nodes that did not stop in time, and how. A
    command goes on with them, and in the end counts those as failed that were killed.
    """

    done: dict[str, str] = {}
    failed: dict[str, str] = {}
    late: bool = False
    cut_short: dict[str, str] = {}

    def killed(self) -> dict[str, str]:
        """Return the nodes that had to be killed, and why."""
        return {name: text for name, text in self.cut_short.items() if not text.startswith(UNFINISHED)}

    def unfinished(self) -> dict[str, str]:
        """Return the nodes that stopped by themselves with work left, and what that was."""
        return {name: text for name, text in self.cut_short.items() if text.startswith(UNFINISHED)}

    def and_then(self, other: RequestOutcome) -> RequestOutcome:
        """Combine the failures of two steps."""
        return RequestOutcome({}, self.killed() | self.failed | other.failed, self.late or other.late, self.cut_short)

    def with_words(self, words: Mapping[str, str]) -> RequestOutcome:
        """Set the word for each node that did not fail, or only had to be killed."""
        killed = self.killed()
        self.failed = killed | self.failed
        self.done = {name: word for name, word in words.items() if self.failed.get(name) == killed.get(name)}
        return self


class NodeState(msgspec.Struct):
    """The state of a node, and whether it should run.

    `keeps`: it has a state folder. Until its process has reported that, this is unknown.
    """

    instance: Instance
    state: str = "stopped"
    because: str = ""
    wanted: bool = True
    keeps: bool = True
    error: str = ""
    """The last error of its actor; if that had none, the last failure of its process."""
    is_own_error: bool = False
    degraded: str = ""
    """Why it lacks its state, while it is ready."""
    cut_short: str = ""
    """How its last stop was cut short, if it was."""
    is_finished: bool = False
    is_returning: bool = False
    """It has ended by itself, and waits for the restart that `when: always` gives it."""
    restarts: Restarts = msgspec.field(default_factory=Restarts)
    """Those restarts."""

    @property
    def is_due(self) -> bool:
        """Whether the next incarnation of its process runs it."""
        return self.wanted and not self.is_finished

    def want(self) -> None:
        """Note that a command starts it."""
        self.wanted = True
        self.is_finished = self.is_returning = False
        self.restarts = Restarts()

    @property
    def runs(self) -> bool:
        """Whether it should run and has not stopped."""
        return self.wanted and self.state != "stopped"


class LaunchedProcess:
    """A process: its present incarnation, or the reason why there is none."""

    def __init__(self, process: Process) -> None:
        self.process = process
        self.nodes = {instance.name: NodeState(instance) for instance in process.instances}
        self.incarnation = 0
        self.handle: Handle | None = None
        self.endpoint: str | None = None
        self.found: BookEntry | None = None  # its entry in the last launcher's book, until its host has answered
        self.gone: str | None = None  # why it is not restarted
        self.because: str | None = None  # its last report before its end
        self.ending: str | None = None  # the reason why it was told to stop
        self.overdue: asyncio.TimerHandle | None = None  # for its kill, after it was told to stop
        self.progress_s = 0.0  # the loop's time when it was told to stop, or a node of it has last stopped
        self.returns = False  # it was told to stop, and will be restarted
        self.proven = False  # all its nodes were ready since it was started by a command
        self.restarts = Restarts()
        self.timer: asyncio.TimerHandle | None = None  # for its next incarnation
        self.launching: asyncio.Task[None] | None = None
        self.faults: dict[int, ProcessFault] = {}  # its faults by their numbers
        self.told = self.did = 0  # numbers of the last faults that it was sent, and that it has
        self.failed: tuple[int, ...] = ()  # the last two incarnations with a failure
        self.has_crashed = False  # the last incarnation ended without a command
        self.losses = ProcessReport("losses")  # of the present incarnation

    def policy(self) -> Supervision:
        """The restart policy of the process, which restarts as a whole: the first one that its nodes have."""
        restarts = [node.instance.restart for node in self.nodes.values() if node.instance.restart is not None]
        return restarts[0].supervision() if restarts else Supervision()

    def policy_after_its_nodes(self) -> Supervision:
        """The restart policy of a process that has ended without a failure: that of a node with `when: always`."""
        restarts = [each.restart for each in self.wanted() if each.restart and each.restart.when == "always"]
        return restarts[0].supervision() if restarts else Supervision()

    def wanted(self) -> tuple[Instance, ...]:
        """Return the nodes for its next incarnation."""
        return tuple(node.instance for node in self.nodes.values() if node.is_due)

    def runs_only(self, names: Collection[str]) -> bool:
        """Return whether no other nodes than these run in it, so that it begins again when these do."""
        return all(name in names for name, node in self.nodes.items() if node.runs)

    def inside(self) -> tuple[ProcessFault, ...]:
        """Return the faults that its next incarnation will have, too."""
        return tuple(fault for fault in self.faults.values() if fault.do != "pause")

    def at_rest(self) -> bool:
        """Return whether it can take commands: it is neither being started nor about to end."""
        ends = self.handle is not None and self.are_stopped()
        return self.launching is None and self.ending is None and not ends

    def are_stopped(self) -> bool:
        """Return whether all its nodes have stopped. They stop in their order, so the search begins at the end."""
        return all(node.state == "stopped" for node in reversed(self.nodes.values()))

    def can_start(self, name: str) -> bool:
        """Return whether a node has stopped and can be started, inside its process or with it."""
        return self.nodes[name].state == "stopped" and self.at_rest()

    def has_come_up(self, name: str) -> bool:
        """Return whether a node is ready, or will never be."""
        return self.nodes[name].state == "ready" or self.failure(name) is not None

    def has_stopped(self, name: str) -> bool:
        """Return whether a node has stopped, and its process too if it was told to."""
        return self.nodes[name].state == "stopped" and self.ending is None

    def failure(self, name: str) -> str | None:
        """Return why a node will not become ready, or None. If its process is about to end, that end decides."""
        node = self.nodes[name]
        if self.gone is not None:
            return self.gone
        if node.is_finished and self.handle is None:  # its process comes back without it
            return node.because
        return node.because if node.state == "stopped" and self.handle is not None and self.at_rest() else None

    def killed(self, name: str) -> str:
        """Describe what the kill of its process means for a node."""
        others = ", ".join(each for each, node in self.nodes.items() if each != name and node.runs)
        return f"killed, and with it {others} in process {self.process.name}" if others else "killed"

    def is_without(self, name: str) -> bool:
        """Return whether it goes on without a node that has stopped. A kill of that node would only hit others."""
        return self._stays_stopped(self.nodes[name]) and self.at_rest()

    def not_killed(self, name: str = "") -> str:
        """Explain why there is nothing to kill."""
        if self.gone is not None:
            return f"it does not run: {self.gone}"
        if name and self.is_without(name):
            return f"it does not run: {self.nodes[name].because}"
        return "it does not run: its process is about to be started again"

    def stopped(self) -> dict[str, str]:
        """Return the nodes that were stopped, and those that ended for good while their process goes on."""
        return {name: node.because for name, node in self.nodes.items() if self._stays_stopped(node)}

    def _stays_stopped(self, node: NodeState) -> bool:
        if node.state != "stopped":
            return False
        if not node.wanted or (node.is_finished and self.gone is None):
            return True
        return self.handle is not None and not node.is_returning

    def install(self, process: Process) -> None:
        """Replace its nodes. Those that it already had keep their state."""
        self.process = process
        known = self.nodes
        self.nodes = {each.name: known.get(each.name) or NodeState(each) for each in process.instances}
        for instance in process.instances:
            self.nodes[instance.name].instance = instance

    def begin(self) -> None:
        """Begin another incarnation."""
        self.timer = None
        self.incarnation += 1
        self.gone = self.because = None
        for node in self.nodes.values():
            node.is_returning = False
            if node.is_due:
                node.state, node.because = "created", ""

    def patience_s(self) -> float:
        """Return the seconds in which it has to end, after it was told to stop or a node of it has stopped."""
        if self.endpoint is None:  # its nodes have not begun
            return STOP_S
        return ENDING_S + self.process.stop_timeout_ns / 1e9

    def cut_off(self, code: int) -> None:
        """Note the nodes that were still stopping when the process ended with this exit code."""
        for node in self.nodes.values():
            if node.state not in ("created", "stopped", "failed"):
                is_late = -code in (signal.SIGKILL, signal.SIGALRM)
                node.cut_short = (
                    _too_late(node.instance) if is_late else f"its process ended during its stop ({how(code)})"
                )

    def life(self, name: str, state: str, because: str) -> None:
        """Note the state that a node reported."""
        node = self.nodes[name]
        node.state = state
        if state != "stopped":
            node.cut_short = ""
        elif because.startswith(KILLED):
            node.cut_short = _too_late(node.instance)
        elif because.startswith(UNFINISHED):
            node.cut_short = node.cut_short or because
        if state in ("restarting", "failed"):
            node.error, node.is_own_error = f"{name}: {because}" if state == "restarting" else because, True
            self._note_failure()
        if state in ("restarting", "stopped"):
            self.because = because
            if node.wanted:  # else the reason is known
                node.because = because
        elif state == "ready":
            self.because = None
            # From the end, since nodes become ready in their order: the first that is not ends the search.
            others = reversed(self.nodes.values())
            self.proven = self.proven or all(each.state == "ready" for each in others if each.is_due)

    def crash(self, because: str) -> None:
        """Note that the current incarnation has ended by a failure."""
        self._note_failure()
        for node in self.nodes.values():
            if node.is_due and not node.is_own_error:
                node.error = because

    def _note_failure(self) -> None:
        if self.incarnation not in self.failed:
            self.failed = (*self.failed[-1:], self.incarnation)

    def end(self, because: str) -> None:
        """Note that the current incarnation has ended."""
        self.has_crashed = self.ending is None
        if self.overdue is not None:
            self.overdue.cancel()
            self.overdue = None
        self.handle = self.found = self.endpoint = self.ending = self.because = None
        self.faults = {fault.number: fault for fault in self.inside()}
        self.did = self.told  # the next incarnation starts with them
        for node in self.nodes.values():
            if node.state != "stopped":
                node.state = "stopped"
                node.because = because if node.wanted else node.because


def how(code: int) -> str:
    """Describe the end of a process by its exit code."""
    return f"killed by signal {-code}" if code < 0 else f"exit {code}"


def _too_late(instance: Instance) -> str:
    limit = format_duration(instance.stop_timeout_ns)
    return f"it was killed, since it did not stop in time; if it needs more than {limit}, raise its stop_timeout"


Member = LaunchedProcess  # the former name, which programs may import
