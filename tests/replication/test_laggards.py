"""When a leader calls a peer behind, and when outrun. Pure."""

from __future__ import annotations

import pytest

from zactor.replication.consensus.laggards import OUTRUN, Laggards

S = 10**9

# Each step has a time, the commit index, the peer's index, and the verdict. At 1 s the peer has 50 of 100 entries.
STORIES = {
    "stands still": [(2 * S, 100, 50, ""), (3 * S - 1, 100, 50, ""), (3 * S, 100, 50, "behind")],
    "lags by a moment": [(2 * S, 200, 100, ""), (3 * S, 300, 200, ""), (4 * S, 400, 300, "")],
    "moves, but not as far": [(2 * S, 200, 99, ""), (3 * S, 200, 99, "behind")],
    "comes late": [(3 * S, 200, 100, "behind"), (4 * S, 300, 199, "behind"), (5 * S - 1, 300, 200, "")],
    "has all at last": [(3 * S, 100, 99, "behind"), (9 * S, 100, 100, ""), (10 * S, 200, 100, "")],
    "loses ground": [(11 * S - 1, 200, 60, "behind"), (11 * S, 200, 60, "outrun")],
    "gains nothing": [(11 * S, 110, 60, "outrun")],
    "gains, and then loses": [(11 * S, 109, 60, "behind"), (20 * S, 119, 70, "behind"), (21 * S, 119, 70, "outrun")],
    "gets a snapshot": [(11 * S, 200, 50, "behind"), (12 * S, 200, 51, "outrun")],
    "gets a snapshot later": [(11 * S, 100, 60, "behind"), (21 * S, 200, 60, "behind")],
    "loses its log": [(11 * S, 100, 49, "outrun")],
    "halves an odd lag": [(11 * S, 161, 60, "outrun"), (21 * S, 161, 110, "outrun"), (31 * S, 161, 111, "behind")],
    "halves its lag": [(11 * S, 160, 60, "outrun"), (21 * S, 160, 109, "outrun"), (31 * S, 160, 110, "behind")],
}


@pytest.mark.parametrize("start_ns", [0, 100 * S])
@pytest.mark.parametrize("story", STORIES)
def test_a_peer_is_behind_after_two_seconds_and_outrun_if_its_lag_does_not_shrink(story: str, start_ns: int) -> None:
    laggards = Laggards()

    for time_ns, commit_index, index, verdict in [(S, 100, 50, ""), *STORIES[story]]:
        laggards.look(commit_index, {"quick": 0, "slow": commit_index - index}, start_ns + time_ns)

        lack = f"has the log up to entry {index} of {commit_index}"
        texts = {"": {}, "behind": {"slow": lack}, "outrun": {"slow": f"{lack}, and does not catch up: {OUTRUN}"}}
        assert laggards.behind == texts[verdict]


def test_a_peer_that_was_away_gets_its_time_again() -> None:
    laggards = Laggards()
    verdicts = []

    for seconds, lags in ((1, {"a": 1}), (3, {"a": 1}), (4, {}), (5, {"a": 1}), (7, {"a": 1})):
        laggards.look(10, lags, seconds * S)
        verdicts.append(bool(laggards.behind))

    assert verdicts == [False, True, False, False, True]
