"""The parts that all replays give their kernels: a world in which nothing happens, recorded inputs, and a debugger."""

from __future__ import annotations

import contextlib
import pdb
import random
import sys
import traceback
from collections import deque
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec

from zactor.actor import Actor, describe
from zactor.debug.display.shown import code_of
from zactor.debug.replays.outcome import Differs
from zactor.errors import UserError
from zactor.kernel.cell import Cell, Wait
from zactor.kernel.scheduler import Kernel
from zactor.message import format_id
from zactor.recording.fields import ResultRow, SyncRow
from zactor.recording.values import ElidedBytes, checksum_of, thaw
from zactor.version import VERSION
from zactor.world import Operation, Read

OnLog = Callable[[str, str, str, dict[str, Any]], None]
"""A function that takes the level, the node, the name and the fields of a log event."""


class ReplayWorld:
    """The world of a replay: the replay sets its time, and it sends nothing and performs no operation."""

    def __init__(self, on_log: OnLog, version: str = VERSION) -> None:
        self.version = version
        self.boot = 0
        self.time_ns = 0
        self.log = on_log

    def now_ns(self) -> int:
        return self.time_ns

    raw_ns = now_ns

    def clocks(self) -> tuple[int, int, int]:
        now_ns = self.now_ns()
        return now_ns, self.wall_ns(), now_ns

    def wall_ns(self) -> int:
        return 0

    def random(self, _purpose: str) -> random.Random:
        return random.Random(0)  # noqa: S311 - the replay sets the recorded state

    def wake(self) -> None:
        pass

    def alarm(self, at_ns: int) -> None:
        pass

    def send(self, _process: str, _lane: int, _frame: bytes, _blobs: list[bytes]) -> bool:
        return True

    def disconnect(self, process: str) -> None:
        pass

    def begin(self, token: int, operation: Operation) -> None:
        pass

    def cancel(self, token: int) -> None:
        pass


class SimulatedReplayWorld(ReplayWorld):
    """The world of a replay of a simulation, whose recording also has the faults that an actor has drawn."""

    def draw_restore_failure(self) -> None:
        pass


class IdleTap:
    """A `Tap` that notes nothing. A replay adds the calls that it must answer or compare."""

    is_new_turn = True

    def flush(self, *_values: Any, **_named: Any) -> None:
        pass

    mail = taken = received = sent = dropped = withdrawn = returned = input = output = operation = flush

    def settled(self, _cell: Cell, count: int) -> int:
        return count


class RecordedInputs(deque[Any]):
    """The recorded answers and results of operations that a replay feeds to one actor, as a queue.

    Each is matched with its pending ask or operation only when it is taken, since the same turn may begin that ask.
    """

    def __init__(
        self,
        kernel: Kernel,
        value_of: Callable[[Wait, ResultRow], tuple[Any, Any]],
        on_take: Callable[[Wait | None], None] | None,
    ) -> None:
        super().__init__()
        self._on_take = on_take
        self._kernel = kernel
        self._value_of = value_of

    def popleft(self) -> tuple[Wait | None, Any, BaseException | None]:
        row: ResultRow | SyncRow = super().popleft()
        if isinstance(row, SyncRow):
            if self._on_take is not None:
                self._on_take(None)
            return None, row.write_id, thaw(row.error)
        number = row.id
        wait = self._kernel.pending.pop(number, None)
        if wait is None:
            name = format_id(number) if number >> 42 else str(number)
            raise Differs(
                f"the result of the request or call {name}",
                "the actor receives the result of this request or call",
                "the actor is not waiting for that result",
            )
        wait.cell.outstanding -= 1
        if self._on_take is not None:
            self._on_take(wait)
        return wait, *self._value_of(wait, row)


def check_given(name: str, kind: type[Actor], given: dict[str, Any]) -> None:
    """Raise `UserError` if today's class cannot take the recorded settings and links."""
    about = describe(kind)
    needed = {key for key, setting in about.settings.items() if setting.default is msgspec.UNSET}
    needed |= {key for key, link in about.links.items() if not (link.many or link.optional)}
    fix = f"Replay {name} with the code that made the recording"
    if gone := ", ".join(map(repr, sorted(given.keys() - about.settings.keys() - about.links.keys()))):
        raise UserError(
            f"the class {kind.__name__} has changed since the recording: it has no setting or link {gone} any more. "
            f"{fix}"
        )
    if missing := ", ".join(map(repr, sorted(needed - given.keys()))):
        raise UserError(
            f"the class {kind.__name__} has changed since the recording: it now needs the setting or link {missing}, "
            f"which the recording does not have. {fix}"
        )


def place_below(cell: Cell, nodes: list[str]) -> None:
    """Give a child actor that is replayed alone the disk folder that it had below its node.

    The digests by which a replay compares disk operations include the folder.
    """
    for node in nodes:
        if cell.name.startswith(f"{node}/") and cell.name not in nodes:
            cell.given_folder = node + cell.name.removeprefix(node).replace("/", "/@")


def break_at(debugger: pdb.Pdb, function: Any) -> None:
    """Set a one-time breakpoint at a handler's first line, and start tracing."""
    code = code_of(function)
    lines = sorted({line for _, _, line in code.co_lines() if line and line > code.co_firstlineno})
    debugger.reset()
    # The bottom frame must outlive this call. Otherwise pdb shows an exception in its innermost frame, where `n`
    # never stops.
    *_, (debugger.botframe, _) = traceback.walk_stack(sys._getframe())
    debugger.set_break(code.co_filename, lines[0] if lines else code.co_firstlineno, temporary=True)
    debugger.set_continue()
    sys.settrace(debugger.trace_dispatch)


def read_again(state: Path | None, operation: Any, unkept: ElidedBytes) -> bytes | None:
    """Repeat a read of which only length and checksum were recorded. Return None if the file has changed since."""
    if state is not None and isinstance(operation, Read):
        with contextlib.suppress(OSError), (state / operation.folder / operation.file).open("rb") as file:
            file.seek(operation.offset)
            content = file.read(len(unkept))
            if (len(content), checksum_of(content)) == (len(unkept), unkept.checksum):
                return content
    return None
