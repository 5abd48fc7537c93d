"""The jobs of the soak: runs whose steps wait for a limit and write to a feed, and a board with a full feed."""

from __future__ import annotations

import asyncio
import fcntl
import itertools
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path

from nodes.entities.limit.actor import StepLimiter
from zactor import Actor, AsyncClient, Attempt, Cron, Keyed, Limit, Message, Reset, Workflow, on

AT_ONCE = 2
KEYS_OF_EACH = 20
WORDS = 10
PATIENCE_S = 120.0
JOURNAL_BYTES = 64 << 10
"""The limit of the journal of a shard. Under the load of the soak the usual one would take hours to fill."""

TOPOLOGY = f"""\
name: jobs
nodes:
  crm: {{kind: "{__name__}:Limiter", settings: {{at_once: {AT_ONCE}, rate: 10/s, each_key: {{rate: 1/s}}}}}}
  calm: {{kind: "{__name__}:Limiter", settings: {{each_key: {{at_once: 1, rate: 1/s}}}}}}
  boards: {{kind: "{__name__}:Board", shards: 1}}
  jobs: {{kind: "{__name__}:Writer", replicas: 2, shards: 4, links: {{crm: crm, calm: calm, boards: boards}}}}
"""


class Write(Message[bool]):
    tenant: str
    folder: str


class Note(Message[None]):
    pass


def write(job: Write, attempt: Attempt) -> bool:
    """Emit the words while holding one of `AT_ONCE` file locks. Return False if all are taken."""
    for slot in range(AT_ONCE):
        with Path(job.folder, f"slot-{slot}").open("w") as file, suppress(BlockingIOError):
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            for word in range(WORDS):
                attempt.emit(word)
                time.sleep(0.05)
            return True
    return False


async def rest() -> None:
    pass


class Limiter(StepLimiter, snapshot_bytes=JOURNAL_BYTES):
    """`entities.limit` with a short journal."""


class Board(Actor, durable=True, keyed=True, feed_items=200, snapshot_bytes=JOURNAL_BYTES):
    notes: int = 0

    @on
    def note(self, _: Note) -> None:
        if not self.notes:
            self.every(Cron("* * * * *", "Europe/Berlin"), Note())
        self.notes += 1
        self.emit(self.notes)


class Writer(Workflow, snapshot_bytes=JOURNAL_BYTES):
    crm: Limit
    calm: Limit
    """A limit that is never killed, so that a leak in it shows."""
    boards: Keyed[Note]

    async def run(self, job: Write) -> bool:
        async with asyncio.TaskGroup() as group:
            group.create_task(self.rested(job))
            had_a_slot = await self.step(write, job, retries=10, limit=self.crm(job.tenant))
        self.tell(self.boards["all"], Note())
        return had_a_slot

    async def rested(self, job: Write) -> None:
        await self.step(rest, retries=10, limit=self.calm(job.tenant))


async def author(topology: Path, name: int, done: Counter[str]) -> None:
    """Run the same keys again and again, each time for a new tenant, and read their feeds."""
    async with AsyncClient(topology) as client:
        for number in itertools.count():
            run = f"jobs:{name}-{number % KEYS_OF_EACH}"
            job = Write(tenant=f"{name}-{number}", folder=str(topology.parent))
            await client.start(run, job, PATIENCE_S, again=True)
            shown: dict[int, int] = {}
            async for offset, item in client.follow(run, timeout_s=PATIENCE_S):
                if isinstance(item, Reset):
                    shown = {at: word for at, word in shown.items() if not item.takes_back(at)}
                    done["resets"] += 1
                else:
                    shown[offset] = item
            assert await client.result(run, PATIENCE_S), f"{run} has exceeded the limit"
            assert list(shown.values()) == list(range(WORDS)), (run, shown)
            done["jobs"] += 1
            await asyncio.sleep(1)


async def board_reader(topology: Path, done: Counter[str]) -> None:
    """Follow one feed all the time, and compare it with a query now and then."""
    async with AsyncClient(topology) as client:
        await client.ask("boards:all", Note(), PATIENCE_S)
        async for _, notes in client.follow("boards:all"):
            done["notes"] += 1
            assert notes == done["notes"]
            if notes % 20 == 0:
                assert await client.query("select notes >= ? from boards", [notes]) == [(1,)]
                done["queries"] += 1
