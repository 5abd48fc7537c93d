"""The line that describes an input of a replayed actor with its changes, for `replay` and `sim`."""

from __future__ import annotations

import contextlib
import functools
import os
from pathlib import Path
from typing import Any

import msgspec

from zactor.clocks.hlc import WALL_MASK
from zactor.debug.changes.change_texts import LINE_LENGTH_MAX, change_texts
from zactor.debug.changes.changes import Change
from zactor.debug.display.shown import TEXT_LENGTH_MAX, text_of
from zactor.debug.replays.watch import WatchedInput
from zactor.debug.runs import sim_info
from zactor.logs.reading.runlog import moment
from zactor.message import BUILT_IN, Message, format_id
from zactor.recording.file import HEAD_PROCESS, read
from zactor.values.texts.phrases import cut_after
from zactor.values.texts.text import one_line

_moment_of_second = functools.lru_cache(1)(lambda second: moment(second * 10**9).removesuffix("000"))


class InputTexts:
    """Describes the inputs of the run in the folder `where`."""

    def __init__(self, where: Path) -> None:
        self._where = where
        self._trial: sim_info.TrialNote | None = None
        with contextlib.suppress(OSError, msgspec.MsgspecError):  # only a simulation has this file
            self._trial = msgspec.json.decode((where / sim_info.FILE).read_bytes(), type=sim_info.TrialNote)
        self._processes: dict[str, str] = {}  # by the names of recordings

    def line(self, each: WatchedInput, changes: list[Change]) -> str:
        """Return an input with its first changes as one line."""
        texts = change_texts(changes)
        if each.failure:
            texts.append(f"FAILED: {each.failure}")
        return one_line(f"{self.heading(each)}  {'; '.join(texts)}")

    def heading(self, each: WatchedInput, length_max: int = LINE_LENGTH_MAX) -> str:
        """Return the time of an input, the message with its sender, and the id."""
        what = "" if each.message is None else message_text(each.message, length_max)
        if each.sort == "timer" or each.is_of_timer:
            what = f"timer {what}"
        elif each.sender:
            what += f" from {each.sender}"
        if each.sort == "result":
            what = what or getattr(each.function, "__name__", "a callback")
            places = [f"resumed at {os.path.basename(code.co_filename)}:{line}" for code, line in each.resumes[:1]]
            what = f"{what}, {' '.join([*places, each.after]).strip() or 'resumed'}"
        elif each.sort == "cancel":
            what = f"cancel of {what}" if what else "cancel"
        elif each.sort not in ("message", "timer"):
            what = f"{each.sort} after {what}" if what else each.sort
        return f"{self.time(each)}  {what}  {format_id(each.ids[0]) if each.ids else '-'}"

    def time_ns(self, each: WatchedInput) -> int:
        """Return the time of an input: from 1970, or the true time from the start of a simulation."""
        if self._trial is None:
            return each.stamp & WALL_MASK
        if each.recording not in self._processes:
            self._processes[each.recording] = read(self._where / each.recording, head_only=True).head[HEAD_PROCESS]
        return self._trial.true_ns(self._processes[each.recording], each.now_ns)

    def time(self, each: WatchedInput) -> str:
        """Return the time of an input for people."""
        at_ns = self.time_ns(each)
        if self._trial is not None:
            return f"{at_ns / 1e9:.6f} s"
        second, ms = divmod(at_ns // 10**6, 1000)
        return f"{_moment_of_second(second)}{ms:03d}"


def message_text(message: Any, length_max: int) -> str:
    """Return a message as Python writes it. A long one is cut within its long fields, so that it keeps the others."""
    try:
        text = text_of(message)
        is_whole = len(text) <= min(length_max, TEXT_LENGTH_MAX - 1)
        shows: object = type(message).__repr__  # a user's own one may hide a field
        if is_whole or shows is not Message.__repr__ or message.wire.startswith(BUILT_IN):
            return cut_after(text, length_max)
        fields = msgspec.structs.asdict(message).items()
        texts = (f"{name}={cut_after(repr(value), length_max // 3)}" for name, value in fields)
        return f"{type(message).__name__}({', '.join(texts)})"
    except Exception:  # a `__repr__` of the user
        return f"{type(message).__name__}(...)"
