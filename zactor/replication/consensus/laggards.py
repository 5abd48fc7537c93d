"""The peers that answer their leader, and stay behind it. Pure.

A number of entries says little: 60 entries may be 60 MB, and on a fast path 1,000 entries are a moment. So a peer is
behind if it lacks an entry that was committed `BEHIND_NS` ago. It is *outrun* if it moves, and its lag does not shrink.
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

BEHIND_NS = 2 * 10**9

TREND_NS = 10 * 10**9
"""The least time between two lags that are compared. Entries come and are acknowledged in bursts."""

OUTRUN = "its link or its disk is too slow for the rate of new writes"


class _Chase(msgspec.Struct):
    """One peer's way to the entry `goal`, which was the last committed entry at `since_ns`."""

    goal: int
    since_ns: int
    lag: int = 0
    is_behind: bool = False
    measured_ns: int = 0  # of the last comparison of lags; 0 before the first
    measured_index: int = 0
    measured_lag: int = 0
    outrun_lag: int = 0  # the lag at which the peer was found to be outrun, or 0


class Laggards:
    """The knowledge of a leader about the peers that are behind."""

    def __init__(self) -> None:
        self._chases: dict[str, _Chase] = {}
        self._commit_index = 0

    def look(self, commit_index: int, lags: Mapping[str, int], now_ns: int) -> None:
        """Note how many committed entries each peer lacks. A peer that is not named is forgotten."""
        self._commit_index = commit_index
        self._chases = {node: self._chases.get(node) or _Chase(commit_index, now_ns) for node in lags}
        for node, chase in self._chases.items():
            chase.lag = lags[node]
            reached = commit_index - chase.lag
            is_late = now_ns - chase.since_ns >= BEHIND_NS
            if not chase.lag or (reached >= chase.goal and not is_late):
                self._chases[node] = _Chase(commit_index, now_ns)
                continue
            chase.is_behind |= is_late
            if reached >= chase.goal:
                chase.goal = commit_index
                chase.since_ns = now_ns
            _compare_lags(chase, reached, now_ns)

    @property
    def behind(self) -> dict[str, str]:
        """The peers that are behind, each with the end of a sentence about it."""
        found = {}
        for node, chase in self._chases.items():
            if chase.is_behind:
                lack = f"has the log up to entry {self._commit_index - chase.lag} of {self._commit_index}"
                found[node] = f"{lack}, and does not catch up: {OUTRUN}" if chase.outrun_lag else lack
        return found


def _compare_lags(chase: _Chase, reached: int, now_ns: int) -> None:
    """Compare the lag with an earlier one. A peer that gets a snapshot stands still, and is judged when it moves."""
    if chase.measured_ns and (now_ns - chase.measured_ns < TREND_NS or reached == chase.measured_index):
        return
    if chase.measured_ns and chase.lag >= chase.measured_lag:
        chase.outrun_lag = chase.lag
    elif 2 * chase.lag <= chase.outrun_lag:
        chase.outrun_lag = 0
    chase.measured_ns = now_ns
    chase.measured_index = reached
    chase.measured_lag = chase.lag
