"""The order of a deploy: at no moment does a link lack its target, or a message its handler."""

from __future__ import annotations

from msgspec.structs import replace

from tests.launchers.virtual_runs import built, node
from zactor.launchers.changes import differences
from zactor.topology.interfaces import KindInterface
from zactor.topology.model import Reload, Topology
from zactor.upgrades.deploy_steps import DeploySteps, steps_of
from zactor.upgrades.unknown_messages import UnknownMessage, unknown_messages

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
    assert found.topologies[-1] == wanted
    pairs = zip([running, *found.topologies], found.topologies, strict=False)
    return [
        " ".join(sorted({each.sign + each.node.partition("/")[0] for each in differences(*pair, {})})) for pair in pairs
    ], found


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

    assert unknown_messages(wanted, {"a": SENDS, "b": IDLE}, {"a": SENDS}, running) == [UnknownMessage("a", "b", "M")]
