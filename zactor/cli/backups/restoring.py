"""`restore`: makes a save the state of a stopped topology, and says what its next start will repeat."""

from __future__ import annotations

import shlex
import time
from collections import deque
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

import msgspec
import typer

from zactor.cli.commands.topology import confirm_removal
from zactor.cli.common import DEFAULT_FILE, say
from zactor.deploys.releases.dropped import consents_of
from zactor.deploys.releases.store import FAILED, ReleaseStore, is_same, release_before
from zactor.launchers.backup.archive import STATE, SaveHead, content_of, counted, kinds_of, moment_of, read_save
from zactor.launchers.backup.forms import GivenSave, check_kinds, given_save, has_shards, memory_of, sharded_saves
from zactor.launchers.backup.hold import can_be_held, is_held, note_hold
from zactor.launchers.backup.losses import check_losses
from zactor.launchers.backup.purges import all_purges, purges_in_later_save, purges_of_real_state
from zactor.launchers.backup.transfer import ReplaceableState, places_of, targets
from zactor.launchers.remote.takeover import free_hosts
from zactor.launchers.state.memory import forget, write_memory
from zactor.live.home.folders import CLUSTER, Home, command_name, home_of, make_folder
from zactor.storage.atomic import write_whole
from zactor.storage.setbacks import SETBACK, Setback
from zactor.storage.statefolder import DURABLE, REHEARSAL, STATE_NOTE
from zactor.topology.model import Topology, node_name
from zactor.values.texts.phrases import plural
from zactor.values.texts.text import shown

_UNITS_S = {"day": 86_400, "hour": 3600, "minute": 60, "second": 1}


def restore_state(
    folder: Path,
    wanted: Topology,
    home: Home,
    later_save: str | None,
    *,
    yes: bool,
    discard: Sequence[str] = (),
    real: Home | None = None,
) -> None:
    """Replace the state of a stopped topology by the save in a folder. Raises `UserError` before any change.

    The purges that the replaced state or `later_save` lists are repeated. `discard` is `--discard-state`. A
    rehearsal has the home of the `real` topology.
    """
    is_rehearsal = real is not None
    head, files = read_save(folder)
    for file in files:  # before they are parsed
        if file.path.startswith(f"{DURABLE}/") or file.path.endswith(f"/{STATE_NOTE}"):
            deque(content_of(folder, file), 0)
    given = given_save(folder, head, files, wanted)
    saved = given.saved
    check_kinds(head, folder / STATE, wanted)
    listed = None if later_save is None else purges_in_later_save(later_save, head, home.folder, say)
    say(f"the backup is {_age_of(head)}, and will be restored to {_places_of(wanted, home)}")
    free_hosts(wanted, home, say)
    check_losses(head, given.saved, wanted, home, discard, say)
    if real is not None and listed is None:
        listed = purges_of_real_state(wanted, real)
    if purges := all_purges(wanted, home, head, given.saved, listed, say):
        given = given_save(folder, head, files, wanted, purges)
    has_schedules = any(node.is_workflow for node in wanted.nodes.values()) and has_shards(saved)
    is_foreign = head.topology != wanted.name
    doubtful = list(sharded_saves().doubtful_schedules(folder / STATE, saved, is_foreign)) if has_schedules else []
    with ExitStack() as opened:
        places = {name: opened.enter_context(each) for name, each in targets(wanted, home).items()}
        if any(place.has_state for place in places.values()):
            confirm_removal(home, yes=yes)
        opened.enter_context(given.dealt(home))
        if is_rehearsal:
            places[""].add(REHEARSAL, [])
        if doubtful or given.has_purged_values:
            note_hold(home, is_on=True)  # first, so that no crash leaves the restored state without it
        _replace(places, given, wanted, home)
    typer.echo(f"{home.name}: restored {counted(len(files), sum(each.size for each in files))}, saved at {head.time}")
    for note in given.notes:
        say(note)
    if idle := sorted(given.head.nodes.keys() - kinds_of(wanted).keys()):
        say(f"the state of {', '.join(idle)} was restored, too, although {wanted.file} has no such node")
    if doubtful and is_foreign:
        say(
            f"the schedules of {', '.join(doubtful)} get other idempotency keys than in {head.topology}. A missed run "
            "may already have been made there"
        )
    elif doubtful:
        say(
            f"the schedules of {', '.join(doubtful)} were stored by zactor 0.9.0 or earlier, and a missed run gets the "
            "idempotency keys of that release. If a later release has made that run already, it had other keys"
        )
    _say_next_start(head, wanted, home, has_doubtful=bool(doubtful))


def _replace(places: dict[str, ReplaceableState], given: GivenSave, wanted: Topology, home: Home) -> None:
    """Write the files to their places, and then make them the state on all hosts."""
    for path, read in given.files():
        for name in places_of(path, wanted):
            places[name].add(path, read())
    memory = memory_of(given.head, given.saved, wanted)
    setback = msgspec.json.encode(Setback("restored", time.time_ns()))
    for path in (f"{node}/{SETBACK}" for node in given.saved.plain):
        for name in places_of(path, wanted):
            places[name].add(path, [setback])
    store = ReleaseStore(home, say)
    _warn_of_later_consents(store, given.head)
    store.keep_consents({**store.consents(), **given.head.dropped_fields})
    forget(home)  # the old memory would refuse the restored state as an older copy
    for place in places.values():
        place.commit(is_part=bool(wanted.hosts))
    if wanted.hosts and given.head.cluster:
        make_folder(home.state)
        write_whole(home.state / CLUSTER, given.head.cluster.encode())
    for place in places.values():
        place.done()
    make_folder(home.folder)
    write_memory(home, memory)


def _warn_of_later_consents(store: ReleaseStore, head: SaveHead) -> None:
    """Name each field that a node may drop here, and of which the save may still have values."""
    for node, fields in consents_of(store.accepted_if_whole(), store.consents()).items():
        later = sorted(set(fields) - set(head.dropped_fields.get(node, ())))
        if later and any(node_name(name) == node for name in head.nodes):
            say(
                f"an earlier `--drop-field` allows {node} to drop {', '.join(later)}: code without such a field will "
                "discard its values from this backup; to keep them, start code that has the field"
            )


def _age_of(head: SaveHead) -> str:
    with suppress(ValueError):
        age_s = int(time.time() - moment_of(head).timestamp())
        if age_s >= 0:
            unit = next((unit for unit, unit_s in _UNITS_S.items() if age_s >= 2 * unit_s), "second")
            count = max(1, round(age_s / _UNITS_S[unit]))
            return f"{count} {plural(count, unit)} old"
    return f"of {head.time}"  # a clock is wrong


def _places_of(wanted: Topology, home: Home) -> str:
    if not wanted.hosts:
        return f"{shown(home.state)} on this computer"
    hosts = ", ".join(f"{name} ({host.ssh or host.address})" for name, host in wanted.hosts.items())
    return f"the {plural(len(wanted.hosts), 'host')} {hosts}"


def _flag_for_code(head: SaveHead, home: Home) -> str:
    """Return the flag by which `up` starts the code that has written a save, or "". Name a later release."""
    releases = ReleaseStore(home, say).releases() if head.topology == home.name else []
    ran = None
    with suppress(ValueError):
        saved_ns = head.began_ns or moment_of(head).timestamp() * 1e9
        ran = next((each for each in reversed(releases) if each.began_ns <= saved_ns and each.outcome != FAILED), None)
    if ran is None:
        return ""
    latest = releases[-1]
    if is_same(ran.topology, latest.topology):
        return " --accepted" if latest.has_returned else ""
    since = f"the backup was made by release {ran.number}, but `up` would load your present files"
    if any(each.number == release_before(releases) and is_same(each.topology, ran.topology) for each in releases):
        say(f"{since}; `up --back` starts that release")
        return " --back"
    say(f"{since}; see: {command_name()} runs --releases")
    return ""


def _say_next_start(head: SaveHead, wanted: Topology, home: Home, *, has_doubtful: bool) -> None:
    file = "" if wanted.file == str(DEFAULT_FILE) else f" {wanted.file}"
    # Without the folder of a rehearsal, the command would start the real state.
    folder = "" if home.folder == home_of(wanted, None).folder else f" --dir {shlex.quote(shown(home.folder.parent))}"
    held_start = f"{command_name()} up -d --hold{_flag_for_code(head, home)}{file}{folder}"
    if wanted.has_durable_state:
        say("the timers, schedules, steps and messages since the backup will happen again")
        schedules = "of the other schedules" if has_doubtful else "of a Schedule"
        say(
            f"workflow runs in the backup, and runs {schedules}, keep their idempotency keys; other repeated work "
            "gets new ones"
        )
    if is_held(home) or home.is_rehearsal:
        say(f"{home.name} starts held, until `hold release`: {held_start.replace(' --hold', '')}")
    elif wanted.has_durable_state:
        say(f"to see that work before it happens, start with: {held_start}")
    elif can_be_held(wanted):
        say(f"to look at the state without your own actors and apps, start with: {held_start}")
