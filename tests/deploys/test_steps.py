"""The order of a deploy: at no moment does a link lack its target, or a message its handler."""

from __future__ import annotations

import random

from msgspec.structs import replace

from tests.launchers.virtual_runs import HOSTS, built, node
from zactor.deploys.checks.deploy_steps import DeploySteps, UnknownMessage, steps_of
from zactor.deploys.rollout.changes import differences
from zactor.topology.facts import KindInterface
from zactor.topology.model import Reload, Topics, Topology

IDLE = KindInterface(())
SENDS = KindInterface((), {"to": ("M",)})
HANDLES = KindInterface(("M",))


def copies(name: str, to: str = "", count: int = 2):
    return node(name, count, to, copies=2)


def steps(running: Topology, old: dict, wanted: Topology, new: dict) -> tuple[list[str], DeploySteps]:
    """Deploy new code to all nodes. Return the nodes that each step changes."""
    wanted = replace(wanted, processes=tuple(replace(each, reload=Reload("1", "new")) for each in wanted.processes))
    old, new = (
        {name: by_node[each.name] for each in topology.nodes.values() for name in each.instances()}
        for topology, by_node in ((running, old), (wanted, new))
    )
    found = steps_of(running, wanted, differences(running, wanted, {}), old, new)
    topologies = [step.topology for step in found.steps]
    assert topologies[-1] == wanted
    made = [differences(*pair, {}) for pair in zip([running, *topologies], topologies, strict=False)]
    for index, step in enumerate(found.steps):
        assert set(step.nodes) == {each.node for each in made[index]}
        assert set(step.later) == {name for later in found.steps[index + 1 :] for name in later.nodes}
    return [" ".join(sorted({each.sign + each.node.partition("/")[0] for each in changes})) for changes in made], found


BEFORE = (built(copies("a", "b"), copies("b")), {"a": IDLE, "b": IDLE})
AFTER = (
    built(copies("a", "b"), copies("b", "c"), node("c")),
    {"a": SENDS, "b": replace(SENDS, handles=("M",)), "c": HANDLES},
)


def test_receivers_come_first_in_a_deploy_and_senders_in_its_return() -> None:
    forward, there = steps(*BEFORE, *AFTER)
    backward, back = steps(*AFTER, *BEFORE)

    assert (forward, backward) == (["+c", "~b", "~a"], ["~a", "~b", "-c"])
    assert there.lasting + there.passing + back.lasting + back.passing == []


def test_plain_nodes_restart_together_and_a_removed_sender_goes_before_its_handler() -> None:
    ring = built(node("a", to="b"), node("b", to="a"))
    both = replace(SENDS, handles=("M",))

    assert steps(ring, dict.fromkeys("ab", IDLE), ring, dict.fromkeys("ab", both))[0] == ["~a ~b"]
    assert steps(built(node("a", to="b"), node("b")), {"a": SENDS, "b": HANDLES}, built(node("b")), {"b": IDLE})[0] == [
        "-a",
        "~b",
    ]


def test_a_handler_goes_only_after_the_durable_sender_has_stopped_to_fill_its_outbox() -> None:
    pair = built(node("a", to="b", durable=1), node("b"))

    assert steps(pair, {"a": SENDS, "b": HANDLES}, pair, dict.fromkeys("ab", IDLE))[0] == ["~a", "~b"]


def test_a_message_without_a_handler_is_found_for_good_and_for_a_moment() -> None:
    own = built(copies("a", "a"))

    assert steps(*BEFORE, BEFORE[0], {"a": SENDS, "b": IDLE})[1].lasting == [UnknownMessage("a", "b", "M")]
    assert steps(own, {"a": IDLE}, own, {"a": replace(SENDS, handles=("M",))})[1].passing == [
        UnknownMessage("a", "a", "M")
    ]


def test_a_renamed_or_resized_node_changes_in_one_step_with_its_senders() -> None:
    running = built(node("a", to="b"), node("b"), copies("c"), copies("d", "a"))
    wanted = built(node("a", to="new"), node("new", was="b"), copies("c", count=3), copies("d", "a"))
    interfaces = dict.fromkeys(("a", "b", "new", "c", "d"), IDLE)

    assert steps(running, interfaces, wanted, interfaces)[0] == ["+c +new -b ~a ~c", "~d"]


def test_a_new_link_to_old_code_counts_as_a_new_message() -> None:
    running = built(node("a"), node("b"))
    wanted = built(node("a", to="b"), node("b"))

    interfaces = {"a": SENDS, "b": IDLE}

    assert steps(running, interfaces, wanted, interfaces)[1].lasting == [UnknownMessage("a", "b", "M")]


def test_a_message_that_has_no_handler_already_holds_up_no_deploy() -> None:
    broken = (BEFORE[0], {"a": SENDS, "b": IDLE})

    names, found = steps(*broken, *broken)

    assert (names, found.lasting, found.passing) == (["~b", "~a"], [], [])


def test_a_change_that_concerns_all_processes_is_one_step() -> None:
    running, interfaces = BEFORE

    assert steps(*BEFORE, replace(running, peer_timeout_ns=10**11), interfaces)[0] == ["~a ~b"]
    assert steps(*BEFORE, replace(running, hosts=HOSTS), interfaces)[0] == ["~a ~b"]


def test_a_handler_waits_for_the_outboxes_of_entities_but_not_for_a_plain_sender() -> None:
    found = [
        steps(pair, {"a": SENDS, "b": HANDLES}, pair, dict.fromkeys("ab", IDLE))[0]
        for pair in (built(node("a", to="b", **facts), node("b")) for facts in ({"copies": 1}, {}))
    ]

    assert found == [["~a", "~b"], ["~a ~b"]]


def drawn(dice: random.Random) -> Topology:
    names = sorted(dice.sample("abcde", dice.randint(2, 5)))
    nodes = []
    for index, name in enumerate(names):
        to = " ".join(each for each in names[index + 1 :] if dice.random() < 0.4)
        nodes.append(copies(name, to, dice.choice((2, 2, 3))) if name in "bd" else node(name, to=to))
    return built(*nodes, shared=[name for name in "ace" if dice.random() < 0.3])


def test_at_each_step_each_node_is_whole_and_in_one_place_and_each_link_has_its_target() -> None:
    idle = dict.fromkeys("abcde", IDLE)
    for seed in range(60):
        dice = random.Random(seed)
        for step, _, _ in steps(drawn(dice), idle, drawn(dice), idle)[1].steps:
            instances = [each for process in step.processes for each in process.instances]
            names = sorted(each.name for each in instances)
            assert names == sorted(name for each in step.nodes.values() for name in each.instances()), seed
            assert {name for each in instances for name in each.links.get("to", ())} <= {*names, *step.nodes}, seed


def test_a_publisher_expects_a_new_subscriber_only_from_the_step_that_starts_it() -> None:
    running = built(copies("a"))
    wanted = built(copies("a"), node("b", to="a"))
    topics = Topics(subscribers={"b": {}})
    publishers = (
        replace(each, instances=(replace(each.instances[0], pubsub=topics),)) for each in wanted.processes[:2]
    )
    wanted = replace(wanted, processes=(*publishers, wanted.processes[2]))

    found = [step.topology for step in steps(running, {"a": IDLE}, wanted, dict.fromkeys("ab", IDLE))[1].steps]

    assert [list(each.processes[0].instances[0].topics.subscribers) for each in found] == [[], ["b"]]


def test_a_node_loses_a_replica_in_the_step_in_which_its_sender_loses_that_link() -> None:
    running, wanted = (built(node("a", 2, "b", copies=2), node("b", count)) for count in (3, 2))
    idle = dict.fromkeys("ab", IDLE)

    assert steps(running, idle, wanted, idle)[0] == ["-b ~a ~b"]
