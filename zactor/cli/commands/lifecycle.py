"""`start`, `stop`, `restart` and `kill`: commands for single nodes of a running topology."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated

import typer
from msgspec.structs import replace

from zactor.cli.apply import ask_launcher_of, exit_code, print_outcome
from zactor.cli.common import (
    DEFAULT_TIMEOUT,
    StopTimeoutOption,
    TimeoutOption,
    find_running,
    given_timeout_s,
    seconds,
    with_stops,
)
from zactor.cli.deploys.partial import for_nodes
from zactor.cli.deploys.plan import RESTART, RESTART_CHANGED, START, PlannedChange
from zactor.cli.deploys.releasing import ReleaseCommand, warn_after_return
from zactor.cli.deploys.wanted import WantedRelease
from zactor.cli.environment import renewed, warn_of_launcher, warn_of_shared
from zactor.cli.flags import ONLY, Commands, TopologyFlags
from zactor.cli.restart import changed_nodes, reloaded_among, warn_of_new_classes
from zactor.cli.time_limit import time_limit
from zactor.clients.addresses import node_of
from zactor.errors import UserError
from zactor.home.folders import Home, LockFile
from zactor.launchers.backup.hold import check_not_held
from zactor.launchers.changes import NodeChange
from zactor.launchers.control import Nodes, Verb, chosen
from zactor.launchers.process_state import RequestOutcome
from zactor.launchers.releases.gathering import PresentCode, present_code
from zactor.plugins import kept_code
from zactor.topology.model import Process, Topology
from zactor.upgrades.deploy_steps import DeployStep
from zactor.upgrades.new_code import PATIENCE_S, CodeSurvey, survey_code
from zactor.values.text import one_line

app = Commands()

_NODES = typer.Argument(metavar="NODE...", help="Such as greeter, store/0, store for all its replicas, or 's*'.")

NodesArgument = Annotated[list[str], _NODES]

_YesOption = Annotated[bool, typer.Option("--yes", help="Allow a lower retention to erase runs.")]


@app.command()
def start(
    nodes: NodesArgument, yes: _YesOption = False, timeout: TimeoutOption = "30s", flags: TopologyFlags = ONLY
) -> None:
    """Start nodes that were stopped or are gone.

    The restart counts of their processes begin at 0 again. New code is first tried on entities and waiting runs.
    """
    _operate("start", nodes, timeout, *flags, yes=yes)


@app.command()
def stop(nodes: NodesArgument, timeout: StopTimeoutOption = None, flags: TopologyFlags = ONLY) -> None:
    """Stop nodes in order.

    They stay stopped until `start`, or `up` with their file. Other nodes in the same process keep running.
    """
    _operate("stop", nodes, timeout, *flags)


@app.command()
def restart(
    nodes: Annotated[list[str] | None, _NODES] = None,
    is_changed: Annotated[bool, typer.Option("--changed", help="All nodes whose code has changed.")] = False,
    is_dry: Annotated[bool, typer.Option("--dry-run", help="Only run the checks.")] = False,
    yes: _YesOption = False,
    timeout: StopTimeoutOption = None,
    flags: TopologyFlags = ONLY,
) -> None:
    """Stop nodes in order and start them again, with their present code.

    The code is checked first: its imports, the stored state, the waiting runs, and its messages. If one node fails a
    check, no node is restarted. env_file and secrets are read again. If other nodes keep running in the same process, a
    node restarts inside that process, with the old code and environment.
    """
    if is_changed and nodes:
        raise UserError("name nodes, or give --changed, but not both")
    if not is_changed and not nodes:
        raise UserError("name the nodes to restart, or give --changed for all whose code has changed")
    _operate("restart", nodes or [], timeout, *flags, is_dry=is_dry, yes=yes)


@app.command()
def kill(nodes: NodesArgument, timeout: TimeoutOption = "30s", flags: TopologyFlags = ONLY) -> None:
    """Kill the processes of nodes, as kill -9 does.

    All nodes in those processes die. Their restart policies act as after a crash.
    """
    _operate("kill", nodes, timeout, *flags)


def _operate(
    verb: Verb,
    nodes: list[str],
    timeout: str | None,
    topology: str | None,
    folder: Path | None,
    *,
    is_dry: bool = False,
    yes: bool = False,
) -> None:
    """Run the checks for `start`, `stop`, `restart` or `kill`, ask the launcher, and print the outcome.

    A restart without `nodes` means `--changed`.
    """
    refuse_entities(nodes, verb)
    with time_limit(given_timeout_s(), "nothing was changed, since the checks took that long; give a longer --timeout"):
        _check_and_ask(verb, nodes, timeout, *find_running(topology, folder), is_dry=is_dry, yes=yes)


def refuse_entities(words: list[str], verb: str) -> None:
    """Raise `UserError` for the address of an entity where a command takes nodes."""
    for word in words:
        if (node := node_of(word)) != word:
            hint = f"name {node}, or one of its processes; `zactor why {one_line(word)}` shows which one has it"
            raise UserError(f"{verb} is for nodes, and an entity has no process of its own: {hint}")


def _check_and_ask(
    verb: Verb, nodes: list[str], timeout: str | None, home: Home, lock: LockFile, *, is_dry: bool, yes: bool
) -> None:
    timeout_s = seconds(timeout or DEFAULT_TIMEOUT)
    if verb in ("stop", "kill"):
        running, meant = _meant(home, lock, nodes, is_strict=False)
        if running is not None and meant and verb == "stop" and timeout is None:
            timeout_s = with_stops(timeout_s, running, meant)
        outcome = ask_launcher_of(home, lock, Nodes(verb, tuple(nodes), timeout_s))
        print_outcome(outcome)
    else:
        command = ReleaseCommand(home, lock, shlex.join([verb, *(nodes or ["--changed"])]), timeout_s)
        with command.alone(is_dry=is_dry):
            before = command.running()
            present = present_code(before) if before is not None and command.has_releases else None
            with kept_code.viewing(None if present is None else present.code):
                outcome = _load_code(command, verb, nodes, present, is_dry=is_dry, yes=yes, has_timeout=bool(timeout))
    raise typer.Exit(exit_code(outcome))


def _load_code(
    command: ReleaseCommand,
    verb: Verb,
    nodes: list[str],
    present: PresentCode | None,
    *,
    is_dry: bool,
    yes: bool,
    has_timeout: bool,
) -> RequestOutcome:
    """Check the code in view, start or restart nodes with it, and print the outcome.

    `present` is None for a run without releases.
    """
    home = command.home
    lock = command.lock
    timeout_s = command.timeout_s
    is_changed = not nodes
    survey = CodeSurvey({}, {}, set())
    if verb == "restart" or present is not None:
        survey = survey_code(home, timeout_s if is_changed else min(timeout_s / 4, PATIENCE_S))
    if is_changed:
        nodes = changed_nodes(home.read_run(lock.run), survey)
    running, meant = _meant(home, lock, nodes, is_strict=is_dry)
    request = Nodes(verb, tuple(nodes), timeout_s)
    if running is None:
        outcome = ask_launcher_of(home, lock, request)
        print_outcome(outcome)
        return outcome
    check_not_held(home, lock.run, running, meant)
    if verb == "restart" and not has_timeout:
        request = replace(request, timeout_s=with_stops(timeout_s, running, meant))
    wanted, codes = _wanted(running, present, meant, survey, verb, is_changed=is_changed)
    if meant:
        warn_after_return(command.store, wanted)
        warn_of_launcher(home, lock, wanted.topology)
    changes = [NodeChange("~" if verb == "restart" else "+", name) for name in meant]
    if verb == "restart":
        part = RESTART_CHANGED if is_changed else RESTART
        loading = reloaded_among(wanted.topology, meant, survey)
    else:
        part = START
        pairs = zip(running.processes, wanted.topology.processes, strict=True)
        anew = (new for old, new in pairs if new.code != old.code and new.name not in codes)
        loading = [each.name for process in anew for each in process.instances if each.name in meant]
    plan = PlannedChange(part, command, running, wanted, survey, changes, loading, may_erase=yes)
    plan.check()
    if is_changed:
        warn_of_new_classes(running)
    if not meant or is_dry:
        typer.echo(f"nothing was done: {len(meant)} to restart" if meant else "nothing to restart: no code has changed")
    if is_dry or not (meant or codes):
        return RequestOutcome()

    def take(step: DeployStep) -> RequestOutcome:
        if not step.nodes:
            return RequestOutcome()
        renewals = _renewed(running, wanted.topology, step.nodes)
        own = replace(request, nodes=tuple(step.nodes), renewed=renewals, code=None if present is None else present.id)
        return ask_launcher_of(home, lock, own, after=step.later)

    with command.recorded(wanted, meant, is_whole=is_changed) as outcome:
        command.use_code({} if is_changed else codes)
        plan.carry_out(take, outcome)
        command.use_code(codes if is_changed and not outcome.failed else {})
    return outcome


def _wanted(
    running: Topology,
    present: PresentCode | None,
    meant: list[str],
    survey: CodeSurvey,
    verb: Verb,
    *,
    is_changed: bool,
) -> tuple[WantedRelease, dict[str, str]]:
    """Return what runs after the command, and the code for the processes that get it without a restart."""
    if changed := renewed(running, meant):
        warn_of_shared(running, changed)
        running = replace(running, processes=tuple(_with_new(running, changed)))
    if present is None:
        return WantedRelease(running), {}
    topology, codes = for_nodes(running, present.id, meant, survey, is_restart=verb == "restart", is_whole=is_changed)
    return WantedRelease(topology, {} if present.code is None else {present.id: present.code}, present), codes


def _renewed(running: Topology, wanted: Topology, meant: list[str]) -> tuple[Process, ...]:
    """Return the processes whose environment, secrets or dropped fields change, with their `meant` instances."""
    found = []
    for old, new in zip(running.processes, wanted.processes, strict=True):
        instances = tuple(each for each in new.instances if each.name in meant)
        if instances and replace(new, code=old.code) != old:
            found.append(replace(new, instances=instances))
    return tuple(found)


def _meant(home: Home, lock: LockFile, nodes: list[str], *, is_strict: bool) -> tuple[Topology | None, list[str]]:
    """Return the running topology, and the instances that the words in `nodes` select.

    For a wrong word this returns no topology, and the launcher reports the error. With `is_strict` it raises
    `UserError`.
    """
    try:
        running = home.read_run(lock.run)
        return running, chosen(nodes, [each.name for process in running.processes for each in process.instances])
    except (FileNotFoundError, UserError):  # the launcher has just started, or a word selects no node
        if is_strict:
            raise
    return None, []


def _with_new(running: Topology, changed: tuple[Process, ...]) -> Iterator[Process]:
    """Yield the processes of the running topology, with the environments and the instances that `changed` has."""
    renewals = {process.name: process for process in changed}
    for process in running.processes:
        new = renewals.get(process.name, process)
        instances = {each.name: each for each in (*process.instances, *new.instances)}
        yield replace(process, environment=new.environment, instances=tuple(instances.values()))
