"""Finds the handler in whose turn a recording ends: the one that has crashed its process, or that blocks it now."""

from __future__ import annotations

from pathlib import Path

from zactor.debug.request.model import RunningHandler
from zactor.debug.request.turns import RECORDS_BACK, ProcessTurns, named_message
from zactor.debug.runs.coverage import wall_offset_ns
from zactor.recording.search import EntrySearch


def running_at_end(recording: Path | EntrySearch) -> RunningHandler | None:
    """Return the turn in which a recording ends. Return None if it ends between turns.

    Raises LookupError if the recording cannot tell, since it is cut, damaged or older. Raises as `file.read` does.
    """
    file = recording if isinstance(recording, EntrySearch) else EntrySearch(recording)
    turns = _last_turns(file)
    if not (turns.is_at_end and turns.has_times):
        raise LookupError(f"{file.path.name} does not show how its process has ended")
    if turns.running is None:
        return None
    last = turns.turns[-1]
    found = [turns.got.get((number, last.actor)) for number in dict.fromkeys(turns.running)]
    messages = [named_message(turns.contents, each) for each in found if each and each.kind]
    return RunningHandler(last.actor, turns.now_ns, messages if len(messages) == len(found) else [])


def running_ids(file: EntrySearch) -> list[int]:
    """Return the ids of the messages in whose turn a recording ends."""
    return list(dict.fromkeys(_last_turns(file).running or ()))


def _last_turns(file: EntrySearch) -> ProcessTurns:
    """Read the end of a recording, from so far back that the messages of its last turn are known."""
    for back in RECORDS_BACK:
        start = file.after_damage(file.before(file.end(), back), file.before(file.end(), 1))
        turns = ProcessTurns(file, start, (wall_offset_ns(file, file.end()) or 0).__add__)
        turns.read_to(file.end())
        found = (turns.got.get((number, turns.turns[-1].actor)) for number in turns.running or ())
        if start == (0, 0) or not turns.is_at_end or all(each and each.kind for each in found):
            break
    return turns
