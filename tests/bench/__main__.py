"""The command behind `bin/bench`."""

from __future__ import annotations

import argparse
import asyncio
import signal
import sys
from collections.abc import Awaitable, Sequence

from tests.bench import busy, harness, headline
from tests.bench.harness import Row
from tests.bench.named import BENCHES
from zactor.errors import UserError
from zactor.units import parse_size

EXIT_MISSED = 1
EXIT_USAGE = 2
EXIT_UNPROVED = 3
EXIT_FAILED = 4
EXIT_INTERRUPTED = 130

Measured = list[tuple[str, Row]]
"""Rows, each with the name of its benchmark."""


def main() -> int:
    """Measure the headline rows, or one benchmark. Return the exit code that `--help` explains."""
    arguments = _parser().parse_args()
    if arguments.name is not None and arguments.name not in BENCHES:
        sys.stderr.write(f"bench: there is no {arguments.name!r}; the benchmarks are: {', '.join(BENCHES)}\n")
        return EXIT_USAGE
    if arguments.rounds is not None and arguments.rounds < 1:
        sys.stderr.write(f"bench: --rounds {arguments.rounds}: expected 1 or more\n")
        return EXIT_USAGE
    wants_quiet = arguments.name is None or BENCHES[arguments.name].bench.wants_quiet
    if wants_quiet and not arguments.anyway and (seen := busy.look_patiently()):
        sys.stderr.write(f"bench: {seen}\nIt would be measured, too: wait, or measure all the same with --anyway\n")
        return EXIT_UNPROVED
    try:
        measured = asyncio.run(_until_a_signal(_measure(arguments)))
    except asyncio.CancelledError:
        sys.stderr.write("bench: interrupted\n")
        return EXIT_INTERRUPTED
    except UserError as error:
        sys.stderr.write(f"bench: {error}\n")
        return EXIT_USAGE
    rows = [row for _, row in measured]
    if arguments.json:
        print("\n".join(harness.as_json(name, row) for name, row in measured), flush=True)
    else:
        print(harness.as_table(rows), flush=True)
    sys.stderr.write(harness.missing_peers(rows) + harness.failures(rows))
    if seen := next((row.busy for row in rows if row.busy), ""):
        sys.stderr.write(f"bench: these figures prove nothing: {seen}\n")
    return exit_code(rows)


def exit_code(rows: Sequence[Row]) -> int:
    """Return 0 only if no row has failed, and each bar was judged, and is met."""
    if any(row.failure for row in rows):
        return EXIT_FAILED
    verdicts = {row.met() for row in rows if row.bar is not None}
    if False in verdicts:
        return EXIT_MISSED
    return EXIT_UNPROVED if None in verdicts else 0


async def _measure(arguments: argparse.Namespace) -> Measured:
    scale = harness.Scale(arguments.quick, None if arguments.size is None else parse_size(arguments.size))
    if arguments.name is None:
        return await headline.run(headline.chosen(arguments.only), scale, arguments.rounds, busy.look_patiently)
    bench = BENCHES[arguments.name].bench
    look = busy.look if bench.wants_quiet else str
    rows = await harness.run(bench, scale, rounds=arguments.rounds, only=arguments.only, look=look)
    if not rows:
        raise UserError(f"no case of {arguments.name} has {arguments.only!r} in its name; leave --only out to see all")
    return [(arguments.name, row) for row in rows]


async def _until_a_signal(measuring: Awaitable[Measured]) -> Measured:
    """Cancel a benchmark at the first signal. Later ones let it stop what it has started: `timeout` sends two."""
    task = asyncio.ensure_future(measuring)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) != signal.SIG_IGN:
            asyncio.get_running_loop().add_signal_handler(number, lambda: task.cancelling() or task.cancel())
    return await task


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="bench",
        description="Measures zactor beside its peers.\n"
        f"Without a name: {len(headline.ROWS)} headline rows, each with a bar.\n"
        "With a name: all rows of that benchmark, without bars.",
        epilog=_epilog(),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("name", nargs="?", help="one of the benchmarks below")
    parser.add_argument("--quick", action="store_true", help="fewer rounds of smaller cases; no bar is judged")
    parser.add_argument("--rounds", type=int, help="that many, whatever is usual")
    parser.add_argument("--size", help="of what is streamed, such as 512MiB, where that is a question")
    parser.add_argument("--only", default="", metavar="TEXT", help="the rows that have this text in their names")
    parser.add_argument(
        "--anyway", action="store_true", help="measure also while the computer is busy; judge nothing then"
    )
    parser.add_argument("--json", action="store_true", help="one object a row")
    return parser


def _epilog() -> str:
    minutes = {"(no name)": (headline.MINUTES, headline.MINUTES_QUICK)}
    minutes |= {name: (each.minutes, each.minutes_quick) for name, each in BENCHES.items()}
    return "\n".join(
        [
            "benchmarks:",
            *(f"  {name:10} {each.measures}" for name, each in BENCHES.items()),
            "",
            "durations, on two slow cores with all peers, once these are installed:",
            *(
                f"  {name:10} about {usual:3g} min; with --quick about {quick:3g} min"
                for name, (usual, quick) in minutes.items()
            ),
            "",
            "exit codes: 0 each bar is met, or there is none; 1 a bar is missed; 2 wrong usage;",
            "3 a bar was not judged: its peer is missing, or the computer is busy; 4 a row has failed",
        ]
    )


if __name__ == "__main__":
    sys.exit(main())
