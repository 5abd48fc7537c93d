"""A topology on hosts without its launcher: `up --take` continues it, `down` stops it, and saves free its hosts."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection
from typing import NamedTuple

import msgspec

from zactor.deploys.rollout.changes import NodeChange, differences
from zactor.errors import UserError
from zactor.launchers.backup.minorities import needed
from zactor.launchers.process_state import STOPPED_FILE, RequestOutcome
from zactor.launchers.remote.engine import Hosts, HostSurvey, check_free, check_versions, survey
from zactor.live.home.folders import Home, command_name
from zactor.live.home.runfiles import RunFiles
from zactor.topology.model import Topology
from zactor.topology.placement import staying
from zactor.values.texts.text import Say


class OrphanedRun(NamedTuple):
    """A run that has lost its launcher: its id, the running topology, and how the file differs from that topology."""

    run: str
    topology: Topology
    changes: list[NodeChange]


def find_left(wanted: Topology, home: Home, say: Say, *, may_start: bool = False) -> OrphanedRun | None:
    """Find the run of a topology on its hosts. If there is none, return None with `may_start`, or raise `UserError`."""
    if not wanted.hosts:
        raise UserError(
            f"there is nothing to take over: --take takes control of processes on remote hosts, but {wanted.name} has "
            f"no `hosts`; start it with {command_name()} up"
        )
    found = asyncio.run(survey(wanted, home.folder.parent))
    for problem in found.away.values():
        say(problem)
    newest = found.newest
    if newest is None or newest.book is None:
        if may_start:
            return None
        raise UserError(f"{wanted.name} is not running on any reachable host; start it with {command_name()} up")
    check_versions(found.met)
    running = _moved(msgspec.json.decode(newest.topology, type=Topology), wanted)
    running = _renumbered(running, wanted, found, say)
    return OrphanedRun(newest.book.run, running, differences(running, staying(wanted, running), {}))


def _moved(running: Topology, here: Topology) -> Topology:
    """Return the running topology with the file and folder of `here`, so that sources are found on this machine."""
    moved = running.with_instances(lambda each: msgspec.structs.replace(each, folder=here.folder))
    return msgspec.structs.replace(moved, file=here.file, folder=here.folder)


def _renumbered(running: Topology, wanted: Topology, found: HostSurvey, say: Say) -> Topology:
    """Return the running topology with the file's addresses for the hosts whose own agents answer there.

    The former addresses may lead nowhere, or to other hosts. The processes that listen at them are restarted.
    """
    hosts = dict(running.hosts)
    for name in hosts.keys() & found.met.keys():
        met = found.met[name]
        new = wanted.hosts[name]
        if met.host == name and new.address != hosts[name].address:
            say(f"host {name} has moved from {hosts[name].address} to {new.address}, so its processes start again")
            hosts[name] = msgspec.structs.replace(hosts[name], address=new.address, listen=new.listen, ssh=new.ssh)
    return msgspec.structs.replace(running, hosts=hosts)


def end_all(topology: Topology, home: Home, say: Say, *, forget: bool = False) -> dict[str, str]:
    """Stop a topology's processes on its hosts, whichever launcher has them. `forget` also removes their state.

    Returns the reason for each host that does not answer. Nodes that did not stop in time are noted in the run's
    folder, as a launcher notes them.
    """

    async def end() -> dict[str, str]:
        hosts = Hosts(topology, home.folder.parent, lambda: None, lambda _text: None)
        found = await hosts.open(home.cluster, None, take=True)
        await hosts.end(forget=forget)
        away = hosts.away()
        hosts.close()
        if (cut_short := hosts.cut_short(found)) and found.newest and found.newest.book:
            with contextlib.closing(RunFiles(home.run_folder(found.newest.book.run), say)) as files:
                files.write(STOPPED_FILE, RequestOutcome(cut_short=cut_short))
        return away

    return asyncio.run(end())


def free_hosts(topology: Topology, home: Home, say: Say, with_state: Collection[str] = ()) -> dict[str, str]:
    """End the idle agents of a topology. Raises `UserError` if the topology runs, or if a host does not answer.

    With `with_state`, the nodes that have state, hosts may be away if each group keeps a majority. Returns the reason
    for each process on such a host.
    """
    if not topology.hosts:
        return {}
    found = asyncio.run(survey(topology, home.folder.parent))
    away = {each.name: f"host {each.host} does not answer" for each in topology.processes if each.host in found.away}
    if with_state and not needed(topology, [name for name in instances_in(topology, away) if name in with_state]):
        found = msgspec.structs.replace(found, away={})
    check_free(topology.name, found)
    end_all(topology, home, say)
    return away


def instances_in(topology: Topology, processes: Collection[str]) -> list[str]:
    """Return the names of the instances that these processes run."""
    return [name for name, process in topology.homes().items() if process in processes]
