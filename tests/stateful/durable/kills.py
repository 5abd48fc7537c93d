"""Kills the real processes of `configs/trials/durable-trial.yaml` under load.

    python -m tests.stateful.durable.kills [COUNT]

Each client has a key of its own, so it knows each answer. The ledger fails for an entry that is missing or comes twice.
"""

from __future__ import annotations

import asyncio
import random
import sys
import tempfile
from collections import Counter
from pathlib import Path
from typing import Any

import zactor
from zactor import AsyncClient
from zactor.launchers.control import Nodes, ask_launcher
from zactor.live.home.folders import Home
from zactor.logs.reading.runlog import RunLog
from zactor.stateful.durable.export import attributes_of, read_copy
from zactor.stateful.durable.messages import GetCopy, GiveBack, ListAside
from zactor.topology.plugins import registry

TRIALS = Path(__file__).parents[3] / "configs" / "trials"
ACCOUNTS = ("account/0", "account/1")
CLIENTS = 16
PATIENCE_S = 120

TWICE = "it killed its process twice"
"""Two kills may hit the same handler by chance. Its message is then set aside, as it should be."""

accounts: Any = sys.modules[registry.find("./accounts.py:Account", TRIALS).__module__]


async def kill_under_load(count: int, folder: Path) -> str:
    """Return a line about what happened. Raises AssertionError for what was lost or done twice."""
    text = (TRIALS / "durable-trial.yaml").read_text().replace("./", f"{TRIALS}/")
    text = text.replace("include: ", f"include: {TRIALS}/")
    file = folder / "kills.yaml"
    text += "peer_timeout: 60s\n"
    file.write_text(text.replace("50ms..500ms, limit: 100 in 60s", "1ms..1ms, limit: 1000 in 1s"))
    home, rng, kills = Home(folder / "durable-trial", "durable-trial"), random.Random(count), 0
    answered: Counter[str] = Counter()
    async with zactor.launch(file, folder=folder) as client:

        async def add(account: str, key: str) -> None:
            total = 0
            while kills < count:
                amount = rng.choice((1, 2, 3, 4))
                try:
                    answer = await client.ask(account, accounts.Add(key=key, amount=amount), PATIENCE_S)
                except zactor.ActorFailed as failure:
                    if failure.detail != TWICE:
                        raise
                    continue
                total += amount
                assert answer == total
                answered.update({account: 1, "entries": 2 if amount == 1 else 1})

        async with asyncio.TaskGroup() as group:
            for number in range(CLIENTS):
                group.create_task(add(ACCOUNTS[number % 2], str(number)))
            while kills < count:
                victims = rng.sample(ACCOUNTS, rng.choice((1, 1, 2)))
                if rng.random() < 0.8:  # else it may be hit while it recovers
                    await client.ask(victims[0], accounts.Read(key=""), PATIENCE_S)
                await asyncio.sleep(rng.random() / 15)
                outcome = await asyncio.to_thread(ask_launcher, home, Nodes("kill", tuple(victims), PATIENCE_S))
                kills += len(outcome.done)
        async with asyncio.timeout(PATIENCE_S):
            while (entries := await _entries_at_rest(client)) is None:  # noqa: ASYNC110
                await asyncio.sleep(0.1)
        assert entries == answered.pop("entries") + len(ACCOUNTS)
        run = home.run_folder(client.book.run)
    with RunLog(run) as log:
        events = Counter(event["event"] for event in log.read())
    seen = ", ".join(
        f"{events[name]} {name}" for name in ("answered_again", "told_again", "died_in_handler", "message_set_aside")
    )
    return f"{kills} kills; {answered.total()} answers and {entries} entries are exact; in the log: {seen}"


async def _entries_at_rest(client: AsyncClient) -> int | None:
    """Return the number of entries, if the ledger has all that there will be."""
    states = {}
    for name in (*ACCOUNTS, "ledger"):
        aside = await client.ask(name, ListAside(), PATIENCE_S, retry=True)
        assert not aside or aside[0].because == TWICE, aside[0]
        while aside:
            for each in aside:
                back = GiveBack(number=int(each.id.partition(":")[2]), drop=each.message == "Add")
                await client.ask(name, back, PATIENCE_S)
            aside = await client.ask(name, ListAside(), PATIENCE_S)
        states[name] = attributes_of(read_copy((await client.ask(name, GetCopy(offset=0), PATIENCE_S))[0]))
    last = states.pop("ledger")["last"]
    if any(each["reminders"] or last.get(name) != [each["entries"], each["digest"]] for name, each in states.items()):
        return None
    return sum(each["entries"] for each in states.values())


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        print(asyncio.run(kill_under_load(int(sys.argv[1]) if sys.argv[1:] else 1000, Path(temporary))))
