"""The launcher names the founders of a new group once, and knows the nodes that run without their state."""

from __future__ import annotations

import asyncio
import shutil

import pytest

from tests.launchers.keeping import PATIENCE_S, Operator, kinds, story
from tests.launchers.test_state import until
from zactor.launchers import run
from zactor.launchers.state.custodian import StateCustodian
from zactor.launchers.state.memory import NO_CONSENT, StatePlace, forget
from zactor.live import process
from zactor.storage.setbacks import SETBACK, parse_setback
from zactor.topology.read import read

pytestmark = pytest.mark.costly

PAIR = {"from": ("Counter", {"links": {"next": "to"}}), "to": "Counter"}
HOSTS = {"a": "a", "b": "b", "c": "c"}
SHARDS = {"shard": ("Shard", {"replicas": 3, "hosts": [*HOSTS], "links": {"peers": "shard"}})}


async def named(operator: Operator, away: str, nodes: dict = SHARDS) -> list[list[str]]:
    """Return the founders that a launcher names while a host is away."""
    topology = read(operator.text(nodes, HOSTS), operator.folder / "t.yaml")
    operator.home.make()
    custodian = StateCustodian(operator.home)
    silent = {StatePlace(name, topology.hosts[name]).key: "it is off" for name in away}
    founders = custodian.plan_launch(topology, NO_CONSENT, silent).founders
    await custodian.name_founders(founders)
    return [list(group) for group in founders]


@story
async def test_founders_are_named_once_even_if_their_folders_are_lost_before_they_report(operator: Operator) -> None:
    assert await named(operator, "") == []
    assert await named(operator, "c") == [["shard/0", "shard/1"]]
    setback = parse_setback((operator.folder / "b/t/state/shard/1" / SETBACK).read_bytes())
    assert (setback.cause, setback.founders) == ("new", ("shard/0", "shard/1"))

    shutil.rmtree(operator.folder / "b")

    assert await named(operator, "a") == []


@story
async def test_a_group_that_has_run_gets_no_founders_even_without_a_memory(operator: Operator) -> None:
    await operator.up(SHARDS, hosts=HOSTS)
    await operator.down()
    forget(operator.home)
    for host in "ab":
        shutil.rmtree(operator.folder / host, ignore_errors=True)

    assert await named(operator, "c") == []


@story
async def test_linked_nodes_are_one_group(operator: Operator) -> None:
    nodes = SHARDS | {
        "front": ("Shard", {"host": "a", "links": {"peers": "shard"}}),
        "apart": ("Shard", {"host": "a", "links": {"peers": "apart"}}),
    }

    assert [sorted(group) for group in await named(operator, "c", nodes)] == [["front", "shard/0", "shard/1"]]


async def pass_on(operator: Operator) -> None:
    before = await operator.add("to", 0)
    await operator.ask("from", kinds.Pass())
    async with asyncio.timeout(PATIENCE_S):
        while await operator.add("to", 0) == before:
            pass


@pytest.mark.platform
@story
async def test_a_lost_state_that_the_launcher_does_not_know_of_is_degraded_until_it_is_adopted(
    operator: Operator,
) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(process, "LOOK_S", 0.02)
        patch.setattr(run, "REPAIR_S", 0.0)
        await operator.up(PAIR)
        await pass_on(operator)
        await operator.down()
        forget(operator.home)
        shutil.rmtree(operator.home.state / "@durable" / "from")
        await operator.up(PAIR)
        nodes = operator.launcher.run.nodes

        await pass_on(operator)
        await until(lambda: nodes["from"].degraded)
        assert "to has messages of an earlier state" in (await operator.launcher.run.degraded())["from"]

        await operator.up(PAIR, adopt=["from"])
        await until(lambda: not nodes["from"].degraded)


@pytest.mark.platform
@story
async def test_a_state_that_is_discarded_on_purpose_degrades_nobody(operator: Operator) -> None:
    await operator.up(PAIR)
    await pass_on(operator)

    for name in PAIR:
        await operator.up(PAIR, discard=[name])
        await pass_on(operator)
        await pass_on(operator)

        for each in PAIR:
            actors = (await operator.client.inspect(each, PATIENCE_S))["actors"]
            assert {about["state"] for about in actors} == {"ready"}
