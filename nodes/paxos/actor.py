"""The kinds of Paxos: a peer that has all roles, or proposers, acceptors and learners as nodes of their own.

A proposer is also a replica: a leader must know the chosen values before it can answer a client, so both roles are best
in one node (Made Complex: colocation). All kinds build on `member`.
"""

from __future__ import annotations

from typing import Any, ClassVar

from zactor.actor import link, on
from zactor.errors import Refused
from zactor.message import Ref, Refs
from zactor.replication.member import ServingMember
from zactor.replication.members.bootstrap import LOOK_S
from zactor.replication.messages import Recover, Survived
from zactor.replication.requests.service import Service
from zactor.topology.plugins.machines import new_machine
from zactor.topology.plugins.registry import MachineName, machine

from .actions import is_batch
from .core import MultiPaxos
from .member import PaxosMember, Said
from .messages import NO_OP


class PaxosPeer(ServingMember[MultiPaxos], PaxosMember):
    """A Paxos peer that is proposer, acceptor and learner at once. Its group replicates a state machine.

    The setting `machine` names the state machine.

    The other settings are:

    - `machine_settings`: The settings of a typed `Machine`, by name.
    - `heartbeat`: The time between two heartbeats of the leader.
    - `election_timeout`: How long the leader must be silent before another peer runs for leader.
    - `lease`: How long a client may be silent before its session ends.
    - `snapshot_bytes`: How much the log grows before the peer takes the next snapshot.
    - `keep_bytes`: How much of the old log the peer keeps after taking a snapshot, so that slow peers can catch up.
    - `phase1`, `phase2`: How many acceptors make a quorum in each phase. The default, 0, means a majority.
    """

    peers: Refs[Said] = link(overflow="drop", own=True, follow=True)
    machine: MachineName
    machine_settings: dict[str, Any] = {}  # noqa: RUF012

    @property
    def machine_name(self) -> str:
        """The name of the state machine."""
        return self.machine

    def service(self) -> Service:
        """Create a new, empty state machine, and return it wrapped in a `Service`.

        The setting `machine` names the class of the state machine. Raises `UserError` if that class cannot be used.
        """
        return self.hosting(new_machine(machine(self.machine), self.machine_settings))

    @on(interleave=True)
    async def recover(self, message: Recover) -> Survived:  # noqa: ARG002
        """Go on as the only acceptor of a new lineage. Raises `Refused`, `DiskFull`."""
        if not self.is_proposer:
            raise Refused(
                f"cannot recover the group from this node: {self.ref.name} is a learner, and a learner cannot become "
                "the leader; run the recovery on a replica instead"
            )
        await self._member_parts.founding.recover(self._stand_alone)
        return Survived(self.applied_index, self._member_parts.log_service.time_of_day_ns)

    async def _stand_alone(self) -> None:
        """Write a snapshot that names only this acceptor. Peers begin there, and never see the former acceptors."""
        slots = self.core.slots
        service = self._member_parts.log_service
        end = slots.range(self.applied_index + 1, slots.complete)  # it may never have been chosen
        commands = [each.value for each in end if is_batch(each.value)]
        self.core.choose_all(service.restored_log.body_of_recovery(commands) or NO_OP)
        self._member_parts.core_driver.go_on()
        while self._member_parts.snapshotter.is_active:
            await self.sleep(LOOK_S)
        self.core.stand_alone()
        self.core.collect(await self._member_parts.snapshotter.take_now())


class Replica(PaxosPeer):
    """A proposer: it may lead, and proposes commands to `acceptors`. It also applies them to `machine`."""

    is_acceptor: ClassVar[bool] = False

    peers: Refs[Said] = link(overflow="drop", follow=True)
    acceptors: Refs[Said] = link(overflow="drop", follow=True)

    @property
    def other_acceptors(self) -> tuple[Ref[Said], ...]:
        """All acceptors."""
        return tuple(self.acceptors)


class LearnerReplica(Replica):
    """A learner: it applies the chosen commands to `machine`, answers queries, and never leads."""

    is_proposer: ClassVar[bool] = False


class AcceptorAlone(PaxosMember):
    """An acceptor only, beside other `acceptors`. `peers` are proposers and learners."""

    is_proposer: ClassVar[bool] = False
    is_replica: ClassVar[bool] = False

    acceptors: Refs[Said] = link(overflow="drop", follow=True)

    @property
    def other_acceptors(self) -> tuple[Ref[Said], ...]:
        """All acceptors but this one."""
        return tuple(self.acceptors)
