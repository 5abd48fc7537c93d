"""The parts that do the work of a member, each with one job.

Users subclass members, and give them settings and attributes of any name. If each part were an attribute of the member,
a user's `roster` would overwrite ours, and each new part could break a program. So a member has a single attribute for
its parts, `_member_parts`. Only `saving` and `regrouping` stand on the member itself, where they are public.

A part writes only its own fields, and keeps its collaborators in typed fields: no part of this folder keeps the holder.
The parts come in the order of these steps, and each step uses only the parts of earlier steps:

1. `begin`, when the member is created: the parts that need nothing else.
2. The algorithm creates its `Service`, `Regrouping` and `Founding`, whose constructors take parts of step 1 from here.
3. `set_up`: the parts that are needed to read the files.
4. `use_founding`: the parts that deal with the group.
5. `use_core`, when the group is found.

A member that gives its log up repeats the steps from 3 on, with a new `Service`. The timer and the founding outlive
that, and get the new parts by their methods `use_log`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any, ClassVar

from zactor.kernel.actors.turn_disk import TurnDisk
from zactor.kernel.asking.cancelling import finish_anyway
from zactor.message import Ref
from zactor.replication.consensus.coretimer import CoreTimer
from zactor.replication.consensus.health import GroupHealth
from zactor.replication.consensus.laggards import Laggards
from zactor.replication.consensus.peering import Peering
from zactor.replication.driver import CoreDriver
from zactor.replication.guards.digests import Digests
from zactor.replication.guards.fingerprints import MachineCode
from zactor.replication.guards.lending import StateLender
from zactor.replication.guards.state_health import MachineHealth
from zactor.replication.guards.witness import ProveCode, Witness
from zactor.replication.log.diskspace import DiskSpace
from zactor.replication.log.logfiles import LogFiles
from zactor.replication.log.saving import Saving
from zactor.replication.log.snapshot_transfer import Cutting, Snapshots
from zactor.replication.members.bootstrap import Founding
from zactor.replication.members.identity_file import IdentityFile
from zactor.replication.members.lineage_guard import LineageGuard
from zactor.replication.members.restarting import RestartReadiness
from zactor.replication.members.roster import Roster
from zactor.replication.protocols import Core, CoreActions
from zactor.replication.requests.defining import Definer
from zactor.replication.requests.service import Service
from zactor.replication.statemachine import Adapter

if TYPE_CHECKING:
    from zactor.kernel.cell import Cell
    from zactor.replication.member import Member


class MemberParts:
    """Creates and holds the parts of one member. A subclass may choose other classes for three of them."""

    roster_class: ClassVar[type[Roster]] = Roster
    timer_class: ClassVar[type[CoreTimer]] = CoreTimer
    snapshotter_class: ClassVar[type[Snapshots[Any]]] = Snapshots

    # These last as long as the member.
    identity_file: IdentityFile  # remembers the member's token, its group and its lineage
    core_timer: CoreTimer  # tells the core the time
    log_files: LogFiles[Any]  # journals and snapshots
    disk_space: DiskSpace  # knows whose disks are full
    roster: Roster  # knows the peers of the topology
    founding: Founding[Any, Any]  # finds or forms the group

    # These belong to one log, and exist while its files are read.
    log_service: Service  # proposes and applies the commands of clients, and answers their reads
    digests: Digests  # compares the state with that of the peers, and with its snapshot
    machine_health: MachineHealth  # says whether the state can be trusted
    witness: Witness  # keeps edited code from changing what earlier commands have done
    laggards: Laggards  # knows which peers stay behind
    snapshotter: Snapshots[Any]  # takes, sends and installs snapshots
    definer: Definer  # puts a new version or new settings of a typed machine in force
    state_lender: StateLender  # gives the state to the check of new code
    core_driver: CoreDriver  # takes the actions of the core at the end of each turn

    # These belong to one log, and need the founding or the core.
    lineage_guard: LineageGuard  # keeps out the peers of a replaced group
    group_health: GroupHealth  # tells operators what is wrong
    peering: Peering  # admits and sends the mail of peers
    restart_readiness: RestartReadiness  # says whether a restart of the group may go on
    actions: CoreActions[Any]  # saves and applies, as Raft or Paxos demands

    def __init__(self, member: Member[Core]) -> None:
        self._member = member
        self.code_of: Callable[[type], MachineCode] | None = None
        """Marks the code of a machine. A member that sets this before `set_up` takes and compares digests."""

    def begin(self) -> None:
        """Create the parts that need nothing else. A copy of a shard calls this again when its folder is replaced."""
        member = self._member
        self.identity_file = IdentityFile(member)
        self.core_timer = self.timer_class(member)
        self.roster = self.roster_class(member, self.identity_file, self.core_timer.on_relinked)
        self.disk_space = DiskSpace(member, self.roster)

    def set_up(
        self, cell: Cell, others: Iterable[Ref[Any]], service: Service, files: LogFiles[Any], cutting: Cutting[Any]
    ) -> None:
        """Create the parts that are needed to read the files, and watch the peers `others`."""
        self._cell = cell
        self.turn_disk = TurnDisk(cell)
        self.log_files = files
        self._cutting = cutting
        self._begin_log(service)
        self.roster.begin(cell, others)

    def finish_anyway(self) -> None:
        """Let the running handler go on if its asker gives up."""
        finish_anyway(self._cell.kernel)

    def _begin_log(self, service: Service) -> None:
        member = self._member
        files = self.log_files
        cell = self._cell
        member._core = None
        member.hosted = service.machine
        member.sessions = service.sessions
        self.log_service = service
        self.digests = Digests(member, cell, service, self.roster, self.code_of)
        self.machine_health = MachineHealth(member, service.sessions.guard, service.bug_log, self.digests, files)
        self.witness = Witness(member, service, self.digests, self.machine_health)
        self.laggards = Laggards()
        self.snapshotter = self.snapshotter_class(
            member, cell, files, self._cutting, self.roster, self.digests, self.laggards
        )
        self.definer = Definer(member, service, self.digests.comparison, self._replicas)
        service.snapshot_by(self.snapshotter.rewrite)
        self.state_lender = StateLender(member, service, files, self.snapshotter)
        self.core_driver = CoreDriver(member, service, self.snapshotter, self.disk_space, self.core_timer)
        member.saving = Saving(member, files, member.send_to, self.core_driver.go_on)

    def use_founding(self, founding: Founding[Any, Any]) -> None:
        """After `set_up`: create the parts that deal with the group, which `founding` is going to find."""
        member = self._member
        roster = self.roster
        self.founding = founding
        self.lineage_guard = guard = LineageGuard(
            member, founding, roster, self.log_service, self.snapshotter, self.core_driver, self._begin_empty
        )
        self.group_health = GroupHealth(
            member, founding, roster, guard, self.core_timer, self.machine_health, self.laggards, self.lags
        )
        self.peering = Peering(member, founding, roster, guard, self.log_service.reads, self.snapshotter, self.digests)
        self.restart_readiness = RestartReadiness(
            member,
            founding,
            roster,
            self.core_timer,
            self.log_service,
            self.digests,
            self.definer,
            self.log_files,
            self.machine_health,
            self.group_health,
            self.witness,
        )
        self.core_timer.use_log(self.log_service, self.snapshotter, founding)
        founding.use_log(self.log_files, guard, self.log_service)

    def _begin_empty(self) -> None:
        """Replace all parts that belong to the log, which the member has given up."""
        self.log_files.forget()
        self._begin_log(self._member.service())
        self.use_founding(self.founding)
        if self.digests.source:
            self._member.after(0.0, ProveCode())

    def use_core(self, core: Core, actions: CoreActions[Any]) -> None:
        """Give the member its core. From now on the member has a group."""
        self._member._core = core
        self.actions = actions

    async def stop(self) -> None:
        """At the stop of a member with a user's machine: take the last snapshot of a typed one, and note the results.

        A state that may be wrong gets no snapshot, and neither does one amid a deploy: the former code can still set it
        right.
        """
        digests = self.digests
        is_mixed = any(each.code not in (0, digests.code) for each in digests.comparison.others.values())
        has_news = bool(self.log_service.results.checksums)
        if isinstance(self._member.hosted, Adapter) and has_news and not is_mixed and not self.machine_health.state:
            if self.witness.announced is not None:
                await self.witness.on_stop()  # the deploy goes on, even if a large state makes the stop end in a kill
            await self.snapshotter.take_last()
        await self.witness.on_stop()

    def lags(self) -> dict[str, int]:
        """At the leader: return how many committed entries each node lacks."""
        return {self.roster.node_of(name): max(lag, 0) for name, lag in self.actions.lags().items()}

    def _replicas(self) -> set[str]:
        """At the leader: return the other members that apply the log. Acceptors are not among the `peers`."""
        return {peer.name for peer in getattr(self._member, "peers", ())} & self.lags().keys()
