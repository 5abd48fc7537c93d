"""The seam by which commands try new code on stored state, before that code runs.

Commands ask only for nodes that are durable, or have keys or copies. The checks of imports and messages, which serve
all actors, are in `code_check.py`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

import msgspec

from zactor.launchers.state.memory import Consent
from zactor.live.home.folders import Home
from zactor.seams import Seam
from zactor.topology.model import Topology

if TYPE_CHECKING:
    from zactor.launchers.state.files import StateSurvey


class SaveVerdict(msgspec.Struct):
    """The result of trying code on a save. `tried` names the saved states, and `objections` say which do not open."""

    tried: list[str] = []
    warnings: list[str] = []
    objections: list[str] = []


class ReturnVerdict(msgspec.Struct):
    """The result of trying earlier code on the present state. Any of the `objections` forbids the return.

    `losses` has each stored field that the code lacks, with places such as "3 entities of orders". `erased` says which
    runs a lower `retention` erases. `is_upgraded` says that an `upgrade` has rewritten state.
    """

    warnings: list[str] = []
    objections: list[str] = []
    losses: dict[str, list[str]] = {}
    erased: list[str] = []
    is_upgraded: bool = False

    def add(self, other: ReturnVerdict) -> None:
        """Add the result of further nodes."""
        self.warnings += other.warnings
        self.objections += other.objections
        self.erased += other.erased
        self.is_upgraded |= other.is_upgraded
        for field, places in other.losses.items():
            self.losses.setdefault(field, []).extend(places)


class StateChecks(Protocol):
    """Tries the source of nodes, as it is now, on their states. The source is imported in a throwaway process."""

    def preload(self) -> None:
        """Import all that `try_states` needs, which is slow."""

    def try_states(
        self,
        home: Home,
        topology: Topology,
        names: Collection[str],
        timeout_s: float,
        *,
        is_strict: bool,
        may_erase: bool,
        command: str,
    ) -> tuple[list[str], str]:
        """Try the new code on the states of running instances. Return warnings, and a reason to refuse or "".

        With `is_strict`, a state that cannot be read is a reason to refuse. Without `may_erase`, so is a lower
        `retention` that erases runs; the refusal then names `command` with `--yes`.
        """

    def try_return(
        self,
        home: Home,
        topology: Topology,
        names: Collection[str],
        timeout_s: float,
        answering: Collection[str] | None,
    ) -> ReturnVerdict:
        """Try earlier code on the states of these instances.

        The instances `answering` must show their state. With None, the topology is down, and its folders are read.
        """

    def undelivered(self, home: Home, lost: Mapping[str, Collection[str]], timeout_s: float) -> dict[str, str]:
        """Wait until no outbox has a message with one of the wire names `lost` for its node, while the outboxes shrink.

        Return a reason for each node that still has such messages coming.
        """

    def check_stored(
        self,
        home: Home,
        topology: Topology,
        consent: Consent,
        say: Callable[[str], None],
        *,
        may_erase: bool,
        is_accepted: bool,
    ) -> None:
        """Raise `Refused` if the code of a topology that is down does not fit its state. `say` gets the warnings.

        For a release that `is_accepted`, runs that will be parked and entities that cannot be opened are only warnings.
        That does not hold for entities on which its code has not run yet, as after a restore.
        """

    def try_save(self, state: Path, saved: StateSurvey, topology: Topology) -> SaveVerdict:
        """Open the state of each durable node in the folder `state` of a save. `saved` is the survey of that folder."""

    def tried_at_a_start(self, home: Home, topology: Topology, names: list[str]) -> list[str]:
        """Return those of some durable actors that have a state, and get new code or have an unfinished step."""

    def try_exported_runs(
        self, topology: Topology, nodes: Collection[str], export: Callable[[], bytes], source: str
    ) -> tuple[list[str], dict[str, str], list[str]]:
        """Replay the waiting runs of these workflows. Return warnings, objections by node, and the losses of runs.

        `export` returns the output of `zactor workflow export`, or raises `UserError`. Texts call that output `source`.
        """

    def try_tables(self, topology: Topology, nodes: Collection[str], listing: bytes) -> dict[str, str]:
        """Return why these nodes would leave stored values unread, by the output of `zactor state query --json`."""


STATE_CHECKS: Seam[StateChecks] = Seam("state_checks")


def state_checks() -> StateChecks:
    """Return the platform's checks of new code against stored state. Raises `UserError` without the platform."""
    return STATE_CHECKS.get("a check of the state of durable nodes")
