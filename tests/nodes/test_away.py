"""In each shipped system, peers that are away leave no dead letters and flood no log."""

from collections import Counter
from pathlib import Path

import pytest

pytestmark = pytest.mark.costly

CONFIGS = Path(__file__).parents[2] / "configs"


@pytest.mark.parametrize(
    ("topology", "away"),
    [
        ("ntp", ["time"]),
        ("ptp", ["first", "a"]),
        ("files", ["near/0", "metadata/0"]),
        ("raft-kv", ["kv/0", "kv/1"]),
        ("paxos-roles", ["acceptor/0", "acceptor/1"]),
        ("paxos-lesson", ["acceptor/0", "learner"]),
    ],
)
def test_the_log_calms_down_while_peers_are_away(simulated, topology, away):
    simulated.add_topology(CONFIGS / f"{topology}.yaml")
    simulated.run(1.0)
    for process in away:
        simulated.launcher.stop(process)
    simulated.run(6.0)
    logged_before = len(simulated._story.logs)
    simulated.run(6.0)

    events = Counter(event for *_, event, _ in list(simulated._story.logs)[logged_before:])
    assert max(events.values(), default=0) <= 6, events
    assert not simulated.logged("dead_letter")
    assert not any(fields["lost_at_most"] for fields in simulated.logged("peer_lost"))


@pytest.mark.parametrize(("topology", "event"), [("raft-kv", "became_pre_candidate"), ("paxos-kv", "became_scout")])
def test_a_peer_without_a_majority_logs_each_doubling_of_its_attempts(simulated, topology, event):
    simulated.add_topology(CONFIGS / f"{topology}.yaml")
    simulated.run(1.0)
    simulated.launcher.stop("kv/0")
    simulated.launcher.stop("kv/1")
    simulated.run(12.0)

    assert [fields["attempts"] for fields in simulated.logged(event, "kv/2") if "attempts" in fields] == [16, 32]


def test_the_load_generator_does_not_log_each_job_while_its_balancer_is_away(simulated):
    simulated.add_topology(CONFIGS / "balancer.yaml")
    simulated.run(0.2)
    simulated.launcher.stop("work")
    simulated.run(2.0)

    assert simulated.logged("load")[-1]["errors"] > 200
    assert len(simulated.logged("job_failed")) < 20
