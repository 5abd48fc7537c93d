"""The command behind `bin/bench`."""

from __future__ import annotations

import argparse
import asyncio
import signal
import sys
from collections.abc import Awaitable

from tests.bench import busy, harness
from tests.bench.balancer import rows as balancer
from tests.bench.clocks import rows as clocks
from tests.bench.durable import rows as durable
from tests.bench.entities import rows as entities
from tests.bench.files import rows as files
from tests.bench.gateway import rows as gateway
from tests.bench.idle import rows as idle
from tests.bench.kernel import rows as kernel
from tests.bench.logs import rows as logs
from tests.bench.paxos import rows as paxos
from tests.bench.pool import rows as pool
from tests.bench.ptp import rows as ptp
from tests.bench.raft import rows as raft
from tests.bench.remote import rows as remote
from tests.bench.s3 import rows as s3
from tests.bench.sim import rows as sim
from tests.bench.starts import rows as starts
from tests.bench.view import rows as view
from zactor.errors import UserError
from zactor.units import parse_size

BENCHES = {
    "balancer": balancer.BENCH,
    "durable": durable.BENCH,
    "entities": entities.BENCH,
    "files": files.BENCH,
    "gateway": gateway.BENCH,
    "idle": idle.BENCH,
    "kernel": kernel.BENCH,
    "logs": logs.BENCH,
    "paxos": paxos.BENCH,
    "pool": pool.BENCH,
    "ptp": ptp.BENCH,
    "raft": raft.BENCH,
    "remote": remote.BENCH,
    "s3": s3.BENCH,
    "sim": sim.BENCH,
    "starts": starts.BENCH,
    "time": clocks.BENCH,
    "view": view.BENCH,
}

EXIT_MISSED = 1
EXIT_USAGE = 2
EXIT_BUSY = 3
EXIT_INTERRUPTED = 130


def main() -> int:
    """Run one benchmark. Returns 0 when every bar that could be judged is met, and 3 when the computer is busy."""
    arguments = _parser().parse_args()
    bench = BENCHES.get(arguments.name)
    if bench is None:
        sys.stderr.write(f"bench: there is no {arguments.name!r}; the benchmarks are: {', '.join(BENCHES)}\n")
        return EXIT_USAGE
    look = busy.look if bench.wants_quiet else str
    if (seen := look()) and not arguments.anyway:
        sys.stderr.write(f"bench: {seen}\nIt would be measured, too: wait, or measure all the same with --anyway\n")
        return EXIT_BUSY
    try:
        scale = harness.Scale(arguments.quick, None if arguments.size is None else parse_size(arguments.size))
        measuring = harness.run(bench, scale, rounds=arguments.rounds, only=arguments.only, look=look)
        rows = asyncio.run(_until_a_signal(measuring))
    except asyncio.CancelledError:
        sys.stderr.write("bench: interrupted\n")
        return EXIT_INTERRUPTED
    except UserError as error:
        sys.stderr.write(f"bench: {error}\n")
        return EXIT_USAGE
    if arguments.json:
        print("\n".join(harness.as_json(arguments.name, row) for row in rows))
    else:
        print(harness.as_table(rows))
    if any(row.busy for row in rows):
        sys.stderr.write(f"bench: no bar is judged: {next(row.busy for row in rows if row.busy)}\n")
    return EXIT_MISSED if any(row.met() is False for row in rows) else 0


async def _until_a_signal(measuring: Awaitable[list[harness.Row]]) -> list[harness.Row]:
    """Cancel a benchmark at the first signal. Later ones let it stop what it has started: `timeout` sends two."""
    task = asyncio.ensure_future(measuring)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) != signal.SIG_IGN:
            asyncio.get_running_loop().add_signal_handler(number, lambda: task.cancelling() or task.cancel())
    return await task


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="bench", description="Measures beside its peers.")
    parser.add_argument("name", help=f"one of: {', '.join(BENCHES)}")
    parser.add_argument("--quick", action="store_true", help="within 50 s: fewer rounds of smaller cases")
    parser.add_argument("--rounds", type=int, help="that many, whatever is usual")
    parser.add_argument("--size", help="of what is streamed, such as 512MiB, where that is a question")
    parser.add_argument("--only", default="", help="the cases that have this in their names")
    parser.add_argument(
        "--anyway", action="store_true", help="measure also while the computer is busy; judge nothing then"
    )
    parser.add_argument("--json", action="store_true", help="one object a row")
    return parser


if __name__ == "__main__":
    sys.exit(main())
