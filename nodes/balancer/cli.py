"""`zactor balancer`: show the workers of a running balancer, and drain a worker before it is replaced."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Annotated, Any

import msgspec
import typer

from zactor.cli.common import JsonOption, TimeoutOption, print_json, print_table, say, seconds
from zactor.cli.output import terminal
from zactor.cli.parsing.flags import ONLY, Commands, TopologyFlags
from zactor.errors import AskTimeout, Refused
from zactor.units import format_duration

from .drains import has_routing_id
from .messages import BalancerReport, Drain, Status, WorkerStatus
from .status import partial_drains
from .workers import latency_text, state_text

if TYPE_CHECKING:
    from zactor.cli.client import TopologyClient
    from zactor.clients.blocking import AsyncClient
    from zactor.message import Ref
    from zactor.topology.model import Instance

app = Commands(no_args_is_help=True, add_completion=False, help="Show and drain the workers of a load balancer.")

BrokerOption = Annotated[
    str | None,
    typer.Option(
        "-n",
        "--node",
        metavar="NODE",
        help="The balancer's node. Give it if there are several balancers, or if yours is a subclass.",
    ),
]
WorkerArgument = Annotated[
    str, typer.Argument(metavar="WORKER", help="The worker's name as `status` shows it, such as store/0.")
]

KIND = "balancer.broker"
BARS = " ▁▂▃▄▅▆▇█"


@app.command()
def status(node: BrokerOption = None, flags: TopologyFlags = ONLY, json: JsonOption = False) -> None:
    """Show each worker's state, held requests, rate, latencies, errors and refusals.

    TAKES is the estimated service time of a request. LATENCY is a histogram: each bar covers twice the time of the
    previous bar, and the last bar ends at the time shown. Each replica of the balancer has its own table.
    """

    async def work(client: AsyncClient, brokers: list[Ref[Any]]) -> None:
        answers = await asyncio.gather(*(client.ask(broker, Status()) for broker in brokers), return_exceptions=True)
        by_replica = dict(zip([broker.name for broker in brokers], answers, strict=True))
        reports = {name: answer for name, answer in by_replica.items() if isinstance(answer, BalancerReport)}
        if not reports and isinstance(answers[0], BaseException):
            raise answers[0]
        if json:
            replicas = {"replicas": reports} if len(brokers) > 1 else {}
            print_json(msgspec.structs.asdict(next(iter(reports.values()))) | replicas)
        else:
            for name, report in reports.items():
                _print_report(report, f"{name}, " if len(brokers) > 1 else "")
        for name, answer in by_replica.items():
            if name not in reports:
                say(f"{name} is not shown: {answer}")
        for line in partial_drains(reports):
            say(line)

    _run(work, node, flags)


def _print_report(report: BalancerReport, prefix: str) -> None:
    head = ("WORKER", "STATE", "SERVICE", "HELD", "RATE", "TAKES", "P50", "P99", "ERRORS", "REFUSALS", "LATENCY")
    workers = sorted(report.workers, key=lambda worker: terminal.urgency(worker.state))
    print_table(head, [_row(worker) for worker in workers])
    counts = f"{report.waiting} waiting, {report.answered} answered, {report.refused} refused"
    if report.strangers:
        counts += f", {report.strangers} malformed"
    typer.echo(f"{prefix}{report.policy}: {counts}")


@app.command()
def drain(
    worker: WorkerArgument, node: BrokerOption = None, timeout: TimeoutOption = "30s", flags: TopologyFlags = ONLY
) -> None:
    """Send a worker no new requests, and wait until its requests have ended.

    Then you can stop or restart the worker without losing a request. The worker stays drained if the balancer restarts,
    but gets requests again once the worker itself has restarted.
    """
    _drain(worker, node, timeout, flags, is_draining=True)


@app.command()
def undrain(
    worker: WorkerArgument, node: BrokerOption = None, timeout: TimeoutOption = "30s", flags: TopologyFlags = ONLY
) -> None:
    """End a drain: send the worker requests again."""
    _drain(worker, node, timeout, flags, is_draining=False)


def _drain(worker: str, node: str | None, timeout: str, flags: TopologyFlags, *, is_draining: bool) -> None:
    timeout_s = seconds(timeout)

    async def drain_at(client: AsyncClient, broker: Ref[Any]) -> str:
        """Send the command to a replica of the balancer, and return the text for the outcome."""
        try:
            await client.ask(broker, Drain(worker=worker, is_draining=is_draining), timeout_s)
        except AskTimeout:
            status = await _status_of(client, broker, worker)
            if status.state != "draining":
                raise
            late = f"{worker} has not finished {status.held} of its requests after {timeout}"
            raise AskTimeout(
                f"{late}; the drain continues: the worker can finish those requests, and gets no new requests"
            ) from None
        return _outcome(await _status_of(client, broker, worker), is_draining=is_draining)

    async def work(client: AsyncClient, brokers: list[Ref[Any]]) -> None:
        outcomes = await asyncio.gather(*(drain_at(client, broker) for broker in brokers), return_exceptions=True)
        errors = [each for each in outcomes if isinstance(each, BaseException)]
        if not errors and len(set(outcomes)) == 1:
            typer.echo(f"{worker}: {outcomes[0]}")
        elif len(brokers) > 1:
            for broker, outcome in zip(brokers, outcomes, strict=True):
                typer.echo(f"{worker} at {broker.name}: {outcome}")
        if errors:
            raise errors[0]

    _run(work, node, flags)


async def _status_of(client: AsyncClient, broker: Ref[Any], worker: str) -> WorkerStatus:
    report: BalancerReport = await client.ask(broker, Status())
    return next((each for each in report.workers if each.name == worker), WorkerStatus(worker, "gone"))


def _outcome(worker: WorkerStatus, *, is_draining: bool) -> str:
    """Return the text for a worker after `drain` or `undrain`. Raises `Refused` if it has gone away during a drain."""
    if not is_draining:
        if worker.state in ("well", "expected", "failing"):
            return "undrained"
        reasons = {"gone": "it is away", "unused": "its weight is 0"}
        reason = reasons.get(worker.state, f"it is {worker.state}")
        return f"undrained, but gets no requests now: {reason}"
    if worker.state not in ("draining", "starting"):
        raise Refused(
            f"cannot finish draining {worker.name}: it disconnected while it was being drained. If you restart this "
            "worker, the balancer will send it requests again"
        )
    if not has_routing_id(worker.name):
        return "drained, but only until the worker or the balancer restarts: the worker has no routing id"
    return "drained"


def _row(worker: WorkerStatus) -> tuple[object, ...]:
    if worker.state == "gone":
        return (worker.name, worker.state, *["-"] * 9)
    held = f"{worker.held} of {worker.credit}" if worker.credit else worker.held
    if worker.left:
        held = f"{held} ({worker.left} by left threads)"
    p50 = latency_text(worker.latencies, 0.5)
    p99 = latency_text(worker.latencies, 0.99)
    takes = format_duration(round(worker.execution_ns)) if worker.execution_ns else "-"
    rest = (held, f"{worker.rate:.0f}/s", takes, p50, p99, worker.errors, worker.refusals, histogram(worker.latencies))
    return (worker.name, state_text(worker.state), worker.service or "-", *rest)


def histogram(latencies: tuple[int, ...]) -> str:
    """Draw latencies as a line of bars, from the first to the last used bucket, followed by the highest latency."""
    used = [number for number, count in enumerate(latencies) if count]
    if not used:
        return "-"
    counts = latencies[used[0] : used[-1] + 1]
    most = max(counts)
    bars = "".join([BARS[math.ceil(count * (len(BARS) - 1) / most)] for count in counts])
    return f"{bars} {latency_text(latencies, 1.0)}"


def _run(
    work: Callable[[AsyncClient, list[Ref[Any]]], Coroutine[Any, Any, None]], node: str | None, flags: TopologyFlags
) -> None:
    """Connect to the running topology, and call `work` with the replicas of its balancer."""
    from zactor.cli.client import run  # not needed for help

    def is_balancer(each: Instance) -> bool:
        # A subclass has a kind of its own, so the user has to name its node.
        has_workers = bool(each.links.get("workers") or each.settings.get("listen"))
        return each.kind == KIND or (each.node == node and has_workers)

    async def joined(client: TopologyClient) -> None:
        balancers = client.replicas("balancer", f"of kind {KIND}", is_balancer, node)
        await client.reach(each.name for each in balancers)
        await work(client, balancers)

    run(joined, *flags)
