"""`fault`: causes faults in nodes of a running topology on purpose, and undoes them."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from zactor.cli.apply import ask_launcher_of, exit_code, print_outcome
from zactor.cli.commands.lifecycle import NodesArgument
from zactor.cli.common import TimeoutOption, find_running, seconds
from zactor.cli.parsing.flags import ONLY, Commands, TopologyFlags
from zactor.errors import UserError
from zactor.launchers.control import FaultRequest, Heal
from zactor.live.faults import Kind
from zactor.live.interpreter.time_limit import time_limit
from zactor.units import parse_duration

app = Commands()

SomeNodesArgument = Annotated[
    list[str] | None, typer.Argument(metavar="NODE...", help="Only these nodes; default: all that have a fault.")
]
ForOption = Annotated[
    str | None,
    typer.Option(
        "--for", metavar="DURATION", help="End the fault after this time. By default it lasts until `fault heal`."
    ),
]
FromOption = Annotated[
    list[str] | None,
    typer.Option("--from", metavar="NODE", help="Only traffic with this node; repeatable. Default: all traffic."),
]


@app.callback()
def fault() -> None:
    """Cause faults in a running topology: cut nodes off, pause them, or slow them down."""


@app.command()
def cut(
    nodes: NodesArgument,
    others: FromOption = None,
    span: ForOption = None,
    timeout: TimeoutOption = "5s",
    flags: TopologyFlags = ONLY,
) -> None:
    """Cut nodes off from all other processes, as a network partition does. The cut affects their whole processes.

    No connection is closed: both sides notice the silence after the topology's `peer_timeout`. The named nodes still
    reach each other. Messages that were lost during the cut stay lost.
    """
    _ask(FaultRequest("cut", tuple(nodes), seconds(timeout), tuple(others or ("*",)), _for(span)), *flags)


@app.command()
def pause(
    nodes: NodesArgument, span: ForOption = None, timeout: TimeoutOption = "5s", flags: TopologyFlags = ONLY
) -> None:
    """Pause the processes of nodes, as SIGSTOP does."""
    _ask(FaultRequest("pause", tuple(nodes), seconds(timeout), for_s=_for(span)), *flags)


@app.command()
def resume(nodes: SomeNodesArgument = None, timeout: TimeoutOption = "5s", flags: TopologyFlags = ONLY) -> None:
    """Resume paused nodes."""
    _ask(Heal(tuple(nodes or ()), seconds(timeout), "pause"), *flags)


@app.command()
def slow(
    nodes: NodesArgument,
    by: Annotated[str, typer.Option("--by", metavar="DURATION", help="The added delay.")],
    others: FromOption = None,
    disk: Annotated[bool, typer.Option("--disk", help="Slow the disk instead: add the delay to each sync.")] = False,
    span: ForOption = None,
    timeout: TimeoutOption = "5s",
    flags: TopologyFlags = ONLY,
) -> None:
    """Delay all traffic to and from the processes of nodes, or slow their disks.

    No message is lost, and all keep their order.
    """
    if disk and others:
        raise UserError("--disk slows the disk of a node, and --from slows its network traffic; give only one of them")
    kind: Kind = "slow_disk" if disk else "slow"
    by_ns = parse_duration(by)
    _ask(
        FaultRequest(kind, tuple(nodes), seconds(timeout), tuple(others or ("*",)), _for(span), by_ns),
        *flags,
    )


@app.command()
def skew(
    nodes: NodesArgument,
    by: Annotated[str, typer.Option("--by", metavar="DURATION", help="The offset, such as 2s or -2s.")],
    span: ForOption = None,
    timeout: TimeoutOption = "5s",
    flags: TopologyFlags = ONLY,
) -> None:
    """Set the wall clock ahead or back in the processes of these nodes.

    Deadlines and timers use the monotonic clock, and are not affected.
    """
    by_ns = -parse_duration(by[1:]) if by[:1] == "-" else parse_duration(by)
    _ask(FaultRequest("skew", tuple(nodes), seconds(timeout), for_s=_for(span), by_ns=by_ns), *flags)


@app.command()
def heal(nodes: SomeNodesArgument = None, timeout: TimeoutOption = "5s", flags: TopologyFlags = ONLY) -> None:
    """End all faults of these nodes."""
    _ask(Heal(tuple(nodes or ()), seconds(timeout)), *flags)


def _for(span: str | None) -> float:
    if span is None:
        return 0.0
    found = seconds(span)
    if not found:
        raise UserError(
            "--for 0s would end the fault at once; leave out --for to keep the fault until you run: zactor fault heal"
        )
    return found


def _ask(request: FaultRequest | Heal, topology: str | None, folder: Path | None) -> None:
    home, lock = find_running(topology, folder)
    with time_limit(request.timeout_s, "nothing was changed"):
        outcome = ask_launcher_of(home, lock, request)
    print_outcome(outcome)
    if not (outcome.done or outcome.failed):
        typer.echo("there is no fault to end")
    raise typer.Exit(exit_code(outcome))
