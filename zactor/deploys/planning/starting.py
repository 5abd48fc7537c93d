"""The release of an `up` that starts a launcher: for a topology that is down, or one that is taken over."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from msgspec.structs import replace

from zactor.deploys.planning.partial import without_code
from zactor.deploys.planning.releasing import warn_after_return
from zactor.deploys.planning.returning import (
    as_stored,
    check_leftovers,
    check_return,
    is_return,
)
from zactor.deploys.planning.wanted import WantedRelease
from zactor.deploys.releases.dropped import with_dropped, with_dropped_of
from zactor.deploys.releases.gathering import PresentCode, present_code
from zactor.deploys.releases.kept_topology import changed_secrets
from zactor.deploys.releases.running import LaunchRelease
from zactor.deploys.releases.store import DONE, ReleaseStore, way_on
from zactor.deploys.rollout.changes import NodeChange, is_named
from zactor.launchers.state.custodian import last_run
from zactor.launchers.state.memory import Consent
from zactor.live.home.folders import Home, command_name
from zactor.topology.model import Topology, keeps_code
from zactor.topology.placement import is_inline
from zactor.values.texts.text import Say

RETURN_S = 30.0
"""The timeout of the check of a return, which for a topology that is down asks no node."""


def prepare_launch(
    home: Home, wanted: WantedRelease, dropped: Collection[str], consent: Consent, say: Say
) -> LaunchRelease | None:
    """Complete the wanted topology by what earlier releases have left, and return its release; None for inline."""
    store = ReleaseStore(home, say)
    warn_after_return(store, wanted, say)
    check_leftovers(home, wanted, consent, say)
    wanted.take_over_from(home, store.accepted_if_whole(), say, is_running=False)
    if dropped:
        wanted.topology = with_dropped(wanted.topology, dropped, [each.name for each in wanted.topology.processes])
    wanted.end_consents()
    if is_inline(wanted.topology):
        return None
    last = last_run(home)
    unkept = changed_secrets(last, wanted.topology) if last is not None and keeps_code(last) else []
    is_new = True
    if wanted.is_kept and wanted.restores is None:
        _say_what_starts(store, wanted, say)
        latest = store.latest()
        is_new = bool(unkept or wanted.discarded) and latest is not None and latest.outcome == DONE
    return LaunchRelease(
        wanted.present or PresentCode(),
        wanted.command if wanted.is_kept else "up",
        restores=wanted.restores,
        is_new=is_new,
        reads_file=not wanted.is_kept,
        unkept=unkept,
        discarded=wanted.discarded,
    )


def _say_what_starts(store: ReleaseStore, wanted: WantedRelease, say: Say) -> None:
    latest = store.latest()
    if latest is not None and latest.outcome != DONE:
        say(f"release {latest.number} has stopped halfway, and the nodes start as they last ran; {way_on(latest)}")
    elif wanted.codes and present_code(wanted.topology).id not in wanted.codes:
        say(
            "starting the last deployed code, which differs from your files; deploy your files with: "
            f"{command_name()} up --code"
        )


def check_stored(
    home: Home, wanted: WantedRelease, consent: Consent, dropped: Collection[str], say: Say, *, may_erase: bool
) -> None:
    """Raise `Refused` if the code does not fit the state of a topology that is down."""
    topology = wanted.topology
    if not any(node.sharding or (node.durable and home.folder.is_dir()) for node in topology.nodes.values()):
        return
    store = ReleaseStore(home, say)
    if (dropped or wanted.restores is not None) and is_return(store, wanted, dropped):
        named = (*consent.adopt, *consent.discard)
        nodes = [node for node in topology.nodes.values() if not is_named(topology, node.name, named)]
        names = [name for node in nodes for name in node.instances()]
        check_return(home, *as_stored(home, wanted, names, consent), RETURN_S, None, dropped, say, may_erase=may_erase)
        return
    from zactor.deploys.checks.state_checks import state_checks

    for part in wanted.by_code():
        state_checks().check_stored(home, part, consent, say, may_erase=may_erase, is_accepted=wanted.is_kept)


def after_takeover(wanted: Topology, running: Topology, changes: Sequence[NodeChange]) -> Topology:
    """Return the topology that `up --take --yes` applies: only a process that restarts as a whole gets new code."""
    if not keeps_code(running):
        return without_code(wanted)
    before = running.processes_by_name()
    starting = {each.node for each in changes if each.sign in "+~"}
    processes = []
    for process in wanted.processes:
        own = [each.name for each in process.instances if each.node in wanted.nodes]  # without the clock
        goes_on = process.name in before and not starting.issuperset(own)
        processes.append(replace(process, code=before[process.name].code) if goes_on else process)
    return with_dropped_of(running, wanted.with_processes(processes))
