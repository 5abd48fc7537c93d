"""Finds the faults of a `nemesis` that a simulated run has not had."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from zactor.sim.faults.nemesis import Nemesis
from zactor.sim.results.trial_account import SPARED, TOO_LATE
from zactor.topology.trials import Fault

_AWAITED = {"fail_sync": "sync", "misdirect": "read", "refuse": "such message", "fail_restore": "snapshot"}
"""The faults that only lie in wait, each with the thing that it waits for."""


class WrittenFaults:
    """Follows the written faults of one run."""

    def __init__(self, faults: Sequence[Fault], nemesis: Nemesis) -> None:
        self._missed = dict.fromkeys(faults, TOO_LATE)  # with the reasons
        self._nemesis = nemesis
        self._spared_count = 0
        nemesis.struck = self._on_struck

    def on_done(self, fault: Fault, what: str) -> None:
        """Take what `Nemesis.did` says. A fault of several processes counts only if none of them was spared."""
        spared_before = self._spared_count
        self._spared_count = self._nemesis.spared.total()
        if fault not in self._missed:
            return
        if what != "done" or self._spared_count > spared_before:
            self._missed[fault] = SPARED
        elif fault.writing:
            self._missed[fault] = "it has waited for a sync, and none came"
        elif fault.do in _AWAITED:
            self._missed[fault] = f"it has waited, and no {_AWAITED[fault.do]} came"
        else:
            del self._missed[fault]

    def _on_struck(self, fault: Fault) -> None:
        self._missed.pop(fault, None)

    def missed(self, acted: Mapping[str, int]) -> Iterator[tuple[Fault, str]]:
        """Yield each fault that has not happened, with the reason. `acted` counts the effects by class."""
        for fault, because in self._missed.items():
            has_acted = fault.do in _AWAITED and because not in (SPARED, TOO_LATE) and acted.get(fault.do)
            if not has_acted:
                yield fault, because
