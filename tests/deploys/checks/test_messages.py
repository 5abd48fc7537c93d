"""The order of a restart, and the messages that a receiver would not know after it, or during it."""

from __future__ import annotations

from msgspec.structs import replace

from zactor.deploys.checks.deploy_steps import UnknownMessage, steps_of, waves_of
from zactor.deploys.rollout.changes import NodeChange
from zactor.kernel.addresses import Sharding
from zactor.topology.facts import ANY_MESSAGE, KindInterface
from zactor.topology.model import Instance, NodeSpec, Process, Topology


def topology_of(links, rolling=()):
    """Return a topology with a process for each instance, and the link `to`. A rolling node has two instances."""
    nodes = {
        name: NodeSpec(name, name, 2 if name in rolling else None, {}, {"to": tuple(targets.split())}, None)
        for name, targets in links.items()
    }
    processes = []
    for node in nodes.values():
        for name in node.instances():
            more = {"sharding": Sharding()} if node.name in rolling else {}
            instance = Instance(name, node.name, node.kind, "/", {}, {}, None, **more)
            processes.append(Process(name, len(processes) + 1, "ipc", (instance,)))
    return Topology("t", "t.yaml", "/", nodes, tuple(processes), ())


def code(topology, **nodes):
    """Return the interface of each instance, from the letters that its node handles and sends."""
    return {
        name: KindInterface(tuple(handles), {"to": tuple(sends)})
        for node, (handles, sends) in nodes.items()
        for name in topology.nodes[node].instances()
    }


def unknown_messages(topology, running, new, former=None):
    return steps_of(former or topology, topology, [NodeChange("~", name) for name in new], running, new).lasting


def unknown_in_turns(topology, running, new, **how):
    return steps_of(topology, topology, [NodeChange("~", name) for name in new], running, new, **how).passing


def test_nodes_that_take_no_turns_restart_together():
    assert waves_of(topology_of({"web": "carts", "carts": ""}), ["web", "carts"]) == [["web", "carts"]]


def test_a_node_that_takes_turns_restarts_after_its_receivers_and_before_its_senders():
    topology = topology_of(
        {"web": "carts", "carts": "idle", "idle": "stock", "stock": "mail", "mail": ""}, ("carts", "stock")
    )

    assert waves_of(topology, ["web", "carts/0", "carts/1", "stock/0", "stock/1", "mail"]) == [
        ["mail"],
        ["stock/0", "stock/1"],
        ["carts/0", "carts/1"],
        ["web"],
    ]


def test_a_process_with_a_sender_and_a_bystander_restarts_whole_and_after_the_receiver():
    topology = topology_of({"web": "carts", "mail": "", "carts": ""}, ("carts",))
    web, mail, *carts = topology.processes
    shared = replace(topology, processes=(replace(web, instances=web.instances + mail.instances), *carts))

    assert waves_of(shared, ["web", "mail", "carts/0", "carts/1"]) == [["carts/0", "carts/1"], ["web", "mail"]]
    assert waves_of(shared, ["mail", "carts/0", "carts/1"]) == [["mail"], ["carts/0", "carts/1"]]


def test_the_workers_of_a_pool_restart_before_those_who_ask_its_balancer():
    topology = topology_of({"web": "pool", "pool": "worker", "worker": ""})
    topology.nodes["pool"] = replace(topology.nodes["pool"], only_drains=True)

    assert waves_of(topology, ["web", "worker"]) == [["worker"], ["web"]]


def test_a_new_message_needs_its_receiver_to_restart_too_also_behind_a_balancer():
    topology = topology_of({"web": "pool", "pool": "worker", "worker": ""})
    running = code(topology, web=("", "A"), pool=(ANY_MESSAGE, ANY_MESSAGE), worker=("A", ""))

    assert unknown_messages(topology, running, code(topology, web=("", "AB"))) == [UnknownMessage("web", "worker", "B")]
    assert unknown_messages(topology, running, code(topology, web=("", "AB"), worker=("AB", ""))) == []
    assert unknown_messages(topology, running, code(topology, worker=("B", ""))) == [
        UnknownMessage("web", "worker", "A")
    ]


def test_a_message_that_is_unknown_already_does_not_block_a_restart():
    topology = topology_of({"web": "carts", "carts": ""})
    running = code(topology, web=("", "AB"), carts=("A", ""))

    assert unknown_messages(topology, running, code(topology, web=("", "AB"))) == []


def test_with_turns_a_message_may_come_and_go_in_one_deploy_but_not_in_one_step():
    topology = topology_of({"web": "carts", "carts": ""}, ("carts",))
    without, with_it = code(topology, web=("", "A"), carts=("A", "")), code(topology, web=("", "AB"), carts=("AB", ""))

    assert unknown_in_turns(topology, without, with_it) == unknown_in_turns(topology, with_it, without) == []
    assert unknown_in_turns(topology, without, with_it, is_one_step=True) == [UnknownMessage("web", "carts", "B")]


def test_a_new_message_between_the_processes_of_one_node_meets_old_code():
    topology = topology_of({"accounts": "accounts"}, ("accounts",))
    running, new = code(topology, accounts=("A", "A")), code(topology, accounts=("AB", "AB"))

    assert unknown_messages(topology, running, new) == []
    assert unknown_in_turns(topology, running, new) == [UnknownMessage("accounts", "accounts", "B")]


def test_a_message_must_be_known_to_each_target_and_to_the_code_of_each_replica():
    topology = topology_of({"web": "mail carts", "mail": "", "carts": ""}, ("carts",))
    running = code(topology, web=("", "A"), mail=("AB", ""), carts=("AB", ""))

    for old in ("carts/0", "carts/1"):
        mixed = running | {old: KindInterface(("A",), {})}
        assert unknown_messages(topology, mixed, code(topology, web=("", "AB"))) == [
            UnknownMessage("web", "carts", "B")
        ]


def test_a_new_link_must_lead_to_a_handler_even_if_no_code_changes():
    former, wanted = (topology_of({"web": target, "carts": "", "mail": ""}) for target in ("carts", "mail"))
    running = code(former, web=("", "A"), carts=("A", ""), mail=("B", ""))

    assert unknown_messages(wanted, running, {}, former) == [UnknownMessage("web", "mail", "A")]


def test_a_message_is_followed_only_through_nodes_that_forward_it_and_a_ring_ends():
    topology = topology_of({"web": "one", "one": "two", "two": "one end", "end": ""})
    forwards = (ANY_MESSAGE, ANY_MESSAGE)
    running = code(topology, web=("", ""), one=forwards, two=forwards, end=("", ""))
    new = code(topology, web=("", "A"))

    assert unknown_messages(topology, running, new) == [UnknownMessage("web", "end", "A")]
    assert unknown_messages(topology, running | code(topology, two=(ANY_MESSAGE, "")), new) == []
    assert unknown_messages(topology, running | code(topology, two=(("A", ANY_MESSAGE), ANY_MESSAGE)), new) == []


def test_workers_take_no_turns_if_their_balancer_restarts_too():
    topology = topology_of({"web": "pool", "pool": "worker", "worker": ""})
    topology.nodes["pool"] = replace(topology.nodes["pool"], only_drains=True)

    assert waves_of(topology, ["web", "pool", "worker"]) == [["web", "pool", "worker"]]
