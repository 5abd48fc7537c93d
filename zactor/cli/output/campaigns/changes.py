"""Shows how the attributes of simulated actors have changed: before a broken invariant, and in a story.

The simulator itself copies no attribute. The changes come from a replay of the run's recordings, as with
`zactor replay --changes`.
"""

from __future__ import annotations

import re
import shlex
import sys
import tempfile
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from operator import itemgetter
from pathlib import Path
from typing import Any, NamedTuple

from zactor.cli.commands.replay import watch_replay
from zactor.cli.commands.runs import recordings_of
from zactor.cli.common import OK, say
from zactor.cli.output.change_texts import InputTexts
from zactor.cli.output.sim_log import printing_log
from zactor.debug.changes.change_texts import LINE_LENGTH_MAX, attribute_of, change_texts
from zactor.debug.changes.changes import Change
from zactor.debug.changes.snapshot_texts import value_text
from zactor.debug.changes.snapshots import Field
from zactor.debug.replays.watch import ChangeWatch, WatchedInput
from zactor.deploys.recorded_code import instances_of
from zactor.errors import UserError
from zactor.live.home.folders import command_name
from zactor.logs import capture
from zactor.logs.capture.listeners import InTurns
from zactor.message import format_id
from zactor.recording.entities import OPENED
from zactor.recording.file import ACTOR, INPUT, INPUT_TAG, KIND, read
from zactor.sim import runner
from zactor.sim.heap import MILLISECOND_NS
from zactor.sim.runner import SeedPlan, SeedResult
from zactor.sim.world import Log
from zactor.topology.model import Topology
from zactor.trials.causes import ActorInput
from zactor.trials.rare_changes import ChangeRarity
from zactor.trials.recorded_sim import run_recorded
from zactor.trials.story import WIDTH_MAX
from zactor.values.texts.phrases import counted, shortened
from zactor.values.texts.text import one_line, shown

ACTORS_MAX = 5
"""The most actors whose last changes follow a broken invariant. Each costs a replay."""

STORY_ACTORS_MAX = 30
"""The most actors whose changes a story has, for the same reason."""

LAST_LINES = 4
"""So many of the inputs that were the last with a sort of change are shown of each actor: those of the rarest."""

NAMED_LINES = 4
"""So many further inputs are shown because the invariant's sentence names a key or a value of their changes."""

RARE = 12
"""A key or a value in more changes of one attribute is routine, and is in the sentence only by chance."""

CHANGES_WIDTH = 160
"""The room for the changes in a line of a story."""

SHORT_VALUE = 40
"""The most characters of a value among changes that do not all fit their line."""

ROUNDING_NS = 10
"""The true time of an input is computed from a clock that drifts, and may be too late by so much."""

_WORD = re.compile(r"[@\w](?:[\w./:@-]*\w)?")
_TUPLE = re.compile(r"\([^()]*,[^()]*\)")  # its numbers are parts of a value, and no keys
_SMALL_NUMBER = re.compile(r"[0-9]{1,2}")  # in a sentence it mostly counts something, as in "has 2 parcels"
_POSITION = re.compile(r"(?:\b(?:index|slot|entry|decree|key) |\w\[)([0-9]+)\b")
_SHOWN_VALUE = re.compile(r"'([^']*)'|(?<![\w.])([0-9]+(?:\.[0-9]+)?)")  # a text or a number, and no name of a field


class ChangedBy(NamedTuple):
    """An input that has changed an actor."""

    at_ns: int
    number: int  # among the inputs of the actor that have changed something
    each: WatchedInput
    changes: list[Change]


def _actors_in(folder: Path) -> list[str]:
    """Return the names of the actors and entities that a run's recordings have, without clients and shards."""
    names: dict[str, None] = {}
    for path in sorted(path for path in recordings_of(folder) if path.name[:1] != "@"):
        recording = read(path)
        hosts = tuple(f"{each.name}/" for each in instances_of(recording) if each.sharding)
        for _, entry in recording.records:
            is_start = entry[KIND] == INPUT and entry[INPUT_TAG] in ("boot", OPENED)
            if is_start and not f"{entry[ACTOR]}/".startswith(hosts):
                names[entry[ACTOR]] = None
    return list(names)


def _changes_of(folder: Path, actor: str, until_ns: int | None) -> list[ChangedBy]:
    """Replay an actor, and return the inputs that have changed it up to a time, and before any turn that differs."""
    texts = InputTexts(folder)
    found: list[ChangedBy] = []

    def note(each: WatchedInput, changes: list[Change]) -> None:
        at_ns = texts.time_ns(each)
        if until_ns is None or at_ns <= until_ns + ROUNDING_NS:
            found.append(ChangedBy(at_ns, watch.reported, each, changes))

    watch = ChangeWatch(note)
    try:
        if watch_replay(folder, actor, watch) != OK:
            say(f"later changes of {actor} are missing, since its replay differs from the run")
            while found and watch.last is not None and found[-1].each.now_ns == watch.last.now_ns:
                found.pop()
    except UserError as problem:
        say(f"the changes of {actor} are missing: {problem}")
    return found


def _rarity_of(by_actor: Iterable[list[ChangedBy]]) -> ChangeRarity:
    """Count the changes by messages and timers. A start sets each attribute, which says nothing."""
    return ChangeRarity([change for own in by_actor for each in own if each.each.ids for change in each.changes])


def _fitted(changes: list[Change], rank: Callable[[Change], Any], width: int) -> str:
    """Describe changes in about `width` characters. If they do not all fit, those with the lowest rank stay."""
    if len(text := "; ".join(change_texts(changes))) <= width:
        return text
    first, *others = change_texts(sorted(changes, key=rank), length_max=SHORT_VALUE)
    while others and len(longer := f"{first}; {others[0]}") <= width - len("; ..."):
        first = longer
        del others[0]
    return f"{first}; ..." if others else first


# --- after a broken invariant
def is_of_invariant(topology: Topology, result: SeedResult) -> bool:
    """Return whether a seed has failed by an invariant, and not by a judge, an exception or a bad answer."""
    trial = runner.trial_of(topology)
    invariants = [*runner.invariants_of(topology, trial.judges), *trial.settles]
    return result.verdict == "violation" and result.rule in invariants


def print_last_changes(result: SeedResult, folder: Path) -> None:
    """Print some changes of the actors before the invariant of a recorded run broke.

    First comes the actor after whose input it broke, and then those that its sentence names.
    """
    words = _WORD.findall(result.because)
    actors = _actors_in(folder)
    first = [*([] if result.place is None else [result.place.replay, result.place.actor]), *words]
    ordered = list(dict.fromkeys([*(name for name in first if name in actors), *actors]))
    found = {actor: _changes_of(folder, actor, result.wrong_ns) for actor in ordered[:ACTORS_MAX]}
    rarity = _rarity_of(found.values())
    for actor, own in found.items():
        last = _LastChanges(result.because, rarity)
        for changed in own:
            last.add(changed)
        if lines := last.lines(InputTexts(folder), has_latest=actor == ordered[0]):
            sys.stdout.write(f"  selected changes of {one_line(actor)} ({len(lines)} of {last.count:,}):\n")
            sys.stdout.writelines(f"{shortened(f'    {line}', WIDTH_MAX)}\n" for line in lines)
    if len(ordered) > ACTORS_MAX:
        sys.stdout.write(f"  and {counted(len(ordered) - ACTORS_MAX, 'further actor')}\n")
    _say_rarest_step(result, folder, found, rarity)


def _say_rarest_step(result: SeedResult, folder: Path, found: dict[str, list[ChangedBy]], rarity: ChangeRarity) -> None:
    """Say how to replay the rarest step of any actor. The actor at which an invariant breaks may be only the victim."""
    inputs = [(actor, each) for actor, own in found.items() for each in own if each.each.ids]
    inputs.sort(key=lambda pair: -pair[1].at_ns)
    steps = [(change, actor, each) for actor, each in inputs for change in filter(rarity.is_step, each.changes)]
    if steps := [step for step in steps if rarity.count_of(step[0]) <= RARE]:
        change, actor, changed = min(steps, key=lambda step: rarity.rank(step[0]))
        command = f"{command_name()} replay {shlex.quote(actor)} -r {shlex.quote(shown(folder))} --changes"
        step = one_line(change_texts([change], length_max=SHORT_VALUE)[0])
        say(f"seed {result.seed}: see a rare step ({step}) with: {command} --message {format_id(changed.each.ids[0])}")


def say_changes_command(result: SeedResult, folder: Path) -> None:
    """Say how to list the changes of the actor at which a recorded run went wrong: by that message, and all."""
    actor = "NODE" if result.place is None else result.place.replay or "NODE"
    command = f"{command_name()} replay {shlex.quote(actor)} -r {shlex.quote(shown(folder))} --changes"
    if result.place is not None and result.place.stop_at:
        say(f"seed {result.seed}: see what that message changed with: {command} --message {result.place.stop_at}")
    say(f"seed {result.seed}: list the changes of an actor with: {command}")


class _LastChanges:
    """Chooses a few of the `count` inputs that have changed one actor, for the sentence of a broken invariant.

    The very last inputs would often be heartbeats, which change only a deadline.
    """

    def __init__(self, sentence: str, rarity: ChangeRarity) -> None:
        self._rarity = rarity
        words = _WORD.findall(_TUPLE.sub("", sentence))
        self._values = {word for word in words if not _SMALL_NUMBER.fullmatch(word)}
        self._keys = self._values | set(_POSITION.findall(sentence))
        self.count = 0
        self._by_sort: dict[object, tuple[Change, ChangedBy]] = {}  # the last change of each sort
        self._latest: list[ChangedBy] = []
        self._by_word: defaultdict[tuple[str, str], list[ChangedBy]] = defaultdict(list)  # by attribute and word
        self._restart: list[ChangedBy] = []

    def add(self, changed: ChangedBy) -> None:
        self.count += 1
        if changed.each.sort == "restart":
            self._restart = [changed]
        for change in changed.changes:
            attribute = attribute_of(change)
            if changed.each.ids:  # the first start sets each attribute, which says nothing
                self._by_sort[self._rarity.sort_of(change)] = change, changed
                self._latest = [changed]
            for word in () if changed.each.sort == "start" else sorted(self._words_in(change)):
                if len(self._by_word[attribute, word]) <= RARE:
                    self._by_word[attribute, word].append(changed)

    def _words_in(self, change: Change) -> set[str]:
        """Return the words of the sentence that are a key of a change, or a part of its old or new value."""
        return self._keys.intersection(_keys_in(change)) | self._values.intersection(_values_in(change))

    def lines(self, texts: InputTexts, *, has_latest: bool) -> list[str]:
        """Return the last restart, the last change of some sorts, and the last changes that the sentence names.

        A rare change, such as a step between two roles, says more than one that comes with each request. Likewise,
        a word that few changes have, such as the id of an order, says more than a word such as "committed".
        """
        ranked = sorted(self._by_sort.values(), key=lambda pair: self._rarity.rank(pair[0]))
        rarest = [each for change, each in ranked if not attribute_of(change).endswith("_ns")]
        rarest = rarest or [each for _, each in ranked]
        latest = self._latest if has_latest else []
        last = {each.number: each for each in (*latest, *rarest)}
        rare = sorted((own for own in self._by_word.values() if len(own) <= RARE), key=len)
        named = {each.number: each for own in rare for each in reversed(own)}
        chosen = {each.number: each for each in self._restart}
        chosen |= {number: last[number] for number in list(last)[:LAST_LINES]}
        chosen |= {number: named[number] for number in list(named)[:NAMED_LINES]}
        lines = []
        for _, changed in sorted(chosen.items()):
            named_first = sorted(changed.changes, key=lambda change: not self._words_in(change))
            line = texts.line(changed.each, named_first)
            if len(line) > WIDTH_MAX - 4:
                start, _, number = texts.heading(changed.each, SHORT_VALUE).rpartition("  ")
                head = f"{shortened(start, WIDTH_MAX // 2)}  {number}  {'FAILED; ' if changed.each.failure else ''}"
                line = one_line(head + _fitted(named_first, self._rank, WIDTH_MAX - 4 - len(head)))
            lines.append(line)
        return lines

    def _rank(self, change: Change) -> tuple[int, ...]:
        return not (self._rarity.is_step(change) or self._words_in(change)), *self._rarity.rank(change)


def _keys_in(change: Change) -> Iterator[str]:
    for step in change.path[1:]:
        if type(step) is slice:
            yield from map(str, range(step.start, step.stop or step.start))
        elif type(step) is not Field:
            yield str(step)


def _values_in(change: Change) -> Iterator[str]:
    """Yield the texts and numbers that the line of a change shows of its old and its new value."""
    for value in (change.old, change.new):
        yield from (text or number for text, number in _SHOWN_VALUE.findall(value_text(value, LINE_LENGTH_MAX)))


# --- in a story
def _all_changes(
    topology: Topology, plan: SeedPlan, listen: Callable[[Log], None] | None
) -> dict[str, list[ChangedBy]]:
    """Simulate a plan, and return the inputs that have changed each actor. `listen` gets the log events."""
    with tempfile.TemporaryDirectory() as scratch:
        folder = Path(scratch, "run")
        run_recorded(topology, plan, folder, listen)
        actors = _actors_in(folder)
        if len(actors) > STORY_ACTORS_MAX:
            say(f"the story has the changes of the first {STORY_ACTORS_MAX} of {len(actors):,} actors")
        return {actor: _changes_of(folder, actor, None) for actor in actors[:STORY_ACTORS_MAX]}


@capture.listening(InTurns(is_simulated=True))
def print_log_with_changes(topology: Topology, plan: SeedPlan, *, as_json: bool) -> None:
    """Print all log events of a plan's run, with an event `attributes_changed` for each input that changed an actor."""
    logs: list[Log] = []
    found = _all_changes(topology, plan, logs.append)
    ordered = [(log[0], log) for log in logs]
    for actor, own in found.items():
        for at_ns, _, each, changes in own:
            fields = {"input": each.sort, "id": format_id(each.ids[0]) if each.ids else ""}
            fields["changes"] = "; ".join(change_texts(changes))
            ordered.append((at_ns + ROUNDING_NS, (at_ns, "info", actor, "attributes_changed", fields)))
    with printing_log(as_json=as_json) as listen:
        for _, log in sorted(ordered, key=itemgetter(0)):  # by time, and the changes of an input after its events
            listen(log)


class StoryChanges:
    """Describes the changes for the lines of a failure's story."""

    def __init__(self, topology: Topology, plan: SeedPlan) -> None:
        self._by_id: defaultdict[tuple[str, int], list[Change]] = defaultdict(list)
        self._restarts: defaultdict[str, list[ChangedBy]] = defaultdict(list)
        found = _all_changes(topology, plan, None)
        self._rarity = _rarity_of(found.values())
        for actor, own in found.items():
            for changed in own:
                if changed.each.sort == "restart":
                    self._restarts[actor].append(changed)
                for number in changed.each.ids:
                    self._by_id[actor, number] += changed.changes

    def text_for(self, given: ActorInput) -> str:
        """Return the changes by a restart, or by all parts of the handler of a message; or ""."""
        if given.sort == "start":
            restarts = (each for each in self._restarts[given.actor] if abs(each.at_ns - given.at_ns) < MILLISECOND_NS)
            changes = [change for restart in restarts for change in restart.changes]
        else:
            changes = self._by_id.get((given.address, given.id), [])
        return _fitted(changes, self._rarity.rank, CHANGES_WIDTH)

    def rarest(self, inputs: dict[int, ActorInput]) -> list[int]:
        """Return the key of the last input with each sort of change, the rarest sort first."""
        last = {}
        for key, given in inputs.items():
            for change in self._by_id.get((given.address, given.id), ()):
                last[self._rarity.sort_of(change)] = self._rarity.rank(change), key
        return list(dict.fromkeys(key for _, key in sorted(last.values())))
