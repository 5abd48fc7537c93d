"""The entry by which a typed machine gets a new version or new settings: the leader proposes it when all peers want it.

`zactor/replication/machines/definitions.py` says what a definition is. Each peer names the one that it wants in its
digest report.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import TYPE_CHECKING

from zactor.errors import Failure
from zactor.replication.guards.comparing import Comparison
from zactor.replication.requests.service import Service
from zactor.replication.statemachine import Adapter

if TYPE_CHECKING:
    from zactor.replication.member import Member
    from zactor.replication.protocols import Core

WARN_NS = 30 * 10**9
"""The time after which a definition that is not in force is a warning. A deploy is usually over by then."""


class Definer:
    """Proposes the definitions of one member's machine. It does nothing for a machine of bytes.

    `replicas` returns the other members that apply the log.
    """

    def __init__(
        self,
        member: Member[Core],
        service: Service,
        comparison: Comparison,
        replicas: Callable[[], Collection[str]],
    ) -> None:
        self._member = member
        self._service = service
        self._comparison = comparison
        self._replicas = replicas
        self._machine = service.machine if isinstance(service.machine, Adapter) else None
        self._is_proposing = False
        self._waiting_ns: int | None = None  # since when another definition is in force than the wanted one
        self._is_late = False

    @property
    def is_waiting(self) -> bool:
        """Whether this peer's version or settings are not in force yet."""
        return self._machine is not None and len(set(self._machine.definition_marks())) > 1

    @property
    def is_due(self) -> bool:
        """Whether this peer's definition is not in force yet, and no peer is known to want another one."""
        wanted = self._comparison.own.definition
        return self.is_waiting and all(each.definition == wanted for each in self._comparison.others.values())

    def warnings(self) -> dict[str, str]:
        """Return the early warning about a definition that has waited for long."""
        if not (self._is_late and self.is_waiting):
            return {}
        return {"upgrade_waits": "the machine's version or settings here take effect only when all peers run them"}

    def look(self) -> None:
        """At the leader, propose this peer's definition if it is the first one, or if all replicas want it."""
        if self._machine is None or not self.is_waiting:
            self._waiting_ns = None
            return
        now_ns = self._member.now_ns()
        if self._waiting_ns is None:
            self._waiting_ns = now_ns
        self._is_late = now_ns - self._waiting_ns >= WARN_NS
        if self._member.is_serving and not self._is_proposing:
            in_force, wanted = self._machine.definition_marks()
            if in_force and self._service.sessions.guard.unproven:
                return  # the former code must still be able to take the log over
            reports = self._comparison.others
            if not in_force or all(node in reports and reports[node].definition == wanted for node in self._replicas()):
                self._is_proposing = True
                self._service.replica.propose(self._machine.definition_entry(), self._on_answer)

    def _on_answer(self, _answer: bytes | Failure) -> None:
        self._is_proposing = False
