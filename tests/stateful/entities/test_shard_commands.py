"""The questions that `ps`, `why` and `state drain` put to the processes of a node, and the lines that they print."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from zactor import ActorStopped, AskTimeout, ConnectionLost, UserError
from zactor.replication.members.resizing import MayGo, ResizeVerdict, Welcome
from zactor.stateful.entities import cli_drain, cli_shards
from zactor.stateful.entities.copies import CopyStatus, DescribeShards, DrainProcesses, ShardStatus
from zactor.stateful.entities.messages import ShardCounts

GOING = ("c/2",)


def client_with(*answers):
    names = ["c/0", "c/1", "c/2"]
    book = SimpleNamespace(nodes=dict.fromkeys([*names, "front"], "p"), sharded=["c"], stopped=["c/0"])
    book.processes = {"p": SimpleNamespace(endpoint="")}
    return AsyncMock(book=book, names=lambda _node: names, answer_s=float, ask=AsyncMock(side_effect=answers))


@pytest.mark.parametrize("error", [ActorStopped(), ConnectionLost("", "sent"), AskTimeout()])
def test_the_next_process_is_asked_if_one_does_not_describe_the_shards(error):
    client = client_with(error, (), error, error)

    assert asyncio.run(cli_shards.first_description(client, "c", 20)) == ("c/2", ())
    assert [call.args for call in client.ask.mock_calls] == [(name, DescribeShards(), 10) for name in ("c/1", "c/2")]
    with pytest.raises(type(error)):
        asyncio.run(cli_shards.first_description(client, "c"))


def test_ps_and_why_show_a_shard_with_a_leader_and_one_without():
    copies = CopyStatus("c/1", "leader"), CopyStatus("c/2", "behind", 1200)
    shards = ShardStatus(0, "c/1", 7, copies), ShardStatus(1, "", 2, (), "moves", "stuck")
    client = client_with(shards, ShardCounts(0, 2, (0, 32), "c/1", 1, 2000, 3, 0), shards, shards)

    assert list(map(cli_shards.cells_of, asyncio.run(cli_shards.shard_rows(client, "c")))) == [
        ["0", "c/1", "7", "1", "2,000", "3", "0", "c/1, c/2 (behind, lag 1,200)", "-"],
        ["1", "-", "2", "-", "-", "-", "-", "-", "stuck; moves"],
    ]
    led, unled = (asyncio.run(cli_shards.shard_summary(client, address)) for address in ("c#0", "c#32"))
    assert (led.headline, unled.headline) == ("in shard 0, led by c/1", "in shard 1, without a leader")
    assert unled.details == {"trouble": "stuck", "move": "moves"}


@pytest.mark.parametrize(
    ("flags", "asked", "word"),
    [
        ({}, [MayGo(going=GOING), DrainProcesses(going=GOING)], "drained"),
        ({"is_check": True}, [DrainProcesses(going=GOING, only_asks=True)], "drained"),
        ({"is_undo": True}, [Welcome(coming=GOING)], "refilled"),
    ],
)
def test_a_drain_asks_by_its_flags_and_reports_each_verdict(monkeypatch, capsys, flags, asked, word):
    resizer = AsyncMock()
    resizer.poll.side_effect = [ResizeVerdict("yes", "mind"), ResizeVerdict("yes", "")]
    monkeypatch.setattr("zactor.deploys.rollout.resizer.Resizer", lambda *_given: resizer)
    monkeypatch.setattr(cli_drain, "run", lambda work, *_flags: asyncio.run(work(client_with())))

    cli_drain.drain(["c/2"], **flags)

    assert [call.args[1] for call in resizer.poll.mock_calls] == asked
    assert capsys.readouterr() == (f"c/2: {word}\n", "zactor: mind\n")
    resizer.poll.side_effect = [ResizeVerdict("no", "too few")]
    for name, says in (("c/2", f"not {word}\n  too few"), ("c/3", ": c/0, c/1, c/2$"), ("front", "not a replica")):
        with pytest.raises(UserError, match=says):
            cli_drain.drain([name], **flags)
    with pytest.raises(UserError, match="either --check or --undo"):
        cli_drain.drain(["c/2"], is_check=True, is_undo=True)
