"""`start`, `stop`, `restart` and `kill`: commands for single nodes of a running topology."""

from __future__ import annotations

import shlex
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
    say,
    seconds,
    with_stops,
)
from zactor.cli.parsing.flags import ONLY, Commands, TopologyFlags
from zactor.clients.addresses import node_of
from zactor.deploys.checks.deploy_steps import DeployStep
from zactor.deploys.checks.new_code import PATIENCE_S, SILENT, CodeSurvey, changed_processes, how_to_load, survey_code
from zactor.deploys.code import kept_code
from zactor.deploys.planning.environment import renewed, warn_of_launcher, warn_of_shared
from zactor.deploys.planning.partial import for_nodes
from zactor.deploys.planning.plan import RESTART, RESTART_CHANGED, START, PlannedChange
from zactor.deploys.planning.releasing import ReleaseCommand, warn_after_return
from zactor.deploys.planning.restarts import meant_instances, reloaded_among, renewals_of, with_renewed
from zactor.deploys.planning.wanted import WantedRelease
from zactor.deploys.releases.gathering import PresentCode, present_code
from zactor.deploys.rollout.changes import NodeChange, listing
from zactor.errors import Refused, UserError
from zactor.launchers.backup.hold import check_not_held
from zactor.launchers.control import Nodes, Verb
from zactor.launchers.process_state import RequestOutcome
from zactor.live.home.folders import Home, LockFile, command_name
from zactor.live.interpreter.time_limit import time_limit
from zactor.topology.model import Topology
from zactor.topology.placement import is_inline
from zactor.topology.plugins.apart import apart
from zactor.values.texts.text import harmless, one_line

app = Commands()

_NODES = typer.Argument(
    metavar="NODE...", help="The nodes, such as greeter, store/0, store for all its replicas, or a pattern like 's*'."
)

NodesArgument = Annotated[list[str], _NODES]

_YesOption = Annotated[
    bool, typer.Option("--yes", help="Confirm that a lower retention may erase stored workflow runs.")
]


@app.command()
def start(
    nodes: NodesArgument, yes: _YesOption = False, timeout: TimeoutOption = "30s", flags: TopologyFlags = ONLY
) -> None:
    """Start nodes that were stopped, or that are `gone` because they failed too often.

    The restart counts of their processes begin at 0 again. If the code has changed, it is first checked against the
    stored entities and the waiting workflow runs.
    """
    _operate("start", nodes, timeout, *flags, yes=yes)


@app.command()
def stop(nodes: NodesArgument, timeout: StopTimeoutOption = None, flags: TopologyFlags = ONLY) -> None:
    """Stop nodes gracefully.

    They stay stopped until you call `start`, or call `up` with their topology file. Other nodes in the same process
    keep running.
    """
    _operate("stop", nodes, timeout, *flags)


@app.command()
def restart(
    nodes: Annotated[list[str] | None, _NODES] = None,
    is_changed: Annotated[bool, typer.Option("--changed", help="Restart all nodes whose code has changed.")] = False,
    is_dry: Annotated[bool, typer.Option("--dry-run", help="Only run the checks.")] = False,
    yes: _YesOption = False,
    timeout: StopTimeoutOption = None,
    flags: TopologyFlags = ONLY,
) -> None:
    """Stop nodes gracefully, and start them again with their current code.

    The code is checked first: it must import, and must fit the stored state, the waiting workflow runs, and the
    messages of other nodes. If one node fails a check, no node is restarted. env_file and secrets are read again. If
    other nodes keep running in the same process, a node restarts inside that process, with the old environment. That is
    refused if the code of the process has changed.

    The peers of a Raft or Paxos group restart one at a time, the leader last. Their state machine must first take over
    a copy of a peer's snapshot and log. The command fails at the first peer that does not catch up.
    """
    if is_changed and nodes:
        raise UserError("give either node names or --changed, but not both")
    if not is_changed and not nodes:
        raise UserError("name the nodes to restart, or give --changed to restart all nodes whose code has changed")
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
    with time_limit(given_timeout_s(), "nothing was changed, since the checks took too long; give a longer --timeout"):
        _check_and_ask(verb, nodes, timeout, *find_running(topology, folder), is_dry=is_dry, yes=yes)


def refuse_entities(words: list[str], verb: str) -> None:
    """Raise `UserError` for the address of an entity where a command takes nodes."""
    for word in words:
        if (node := node_of(word)) != word:
            hint = (
                f"Name the node {node}, or one of its processes. To see where the entity runs: zactor why "
                f"{one_line(word)}"
            )
            raise UserError(
                f"{verb} works only on nodes, and {one_line(word)} is an entity (the actor for one key); an entity "
                f"has no process of its own. {hint}"
            )


def _check_and_ask(
    verb: Verb, nodes: list[str], timeout: str | None, home: Home, lock: LockFile, *, is_dry: bool, yes: bool
) -> None:
    timeout_s = seconds(timeout or DEFAULT_TIMEOUT)
    if verb in ("stop", "kill"):
        running, meant = meant_instances(home, lock, nodes, is_strict=False)
        if running is not None and meant and verb == "stop" and timeout is None:
            timeout_s = with_stops(timeout_s, running, meant)
        outcome = ask_launcher_of(home, lock, Nodes(verb, tuple(nodes), timeout_s))
        print_outcome(outcome)
    else:
        command = ReleaseCommand(home, lock, shlex.join([verb, *(nodes or ["--changed"])]), timeout_s, say)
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
    unreached: dict[str, str] = {}
    if is_changed:
        topology = home.read_run(lock.run)
        nodes = changed_nodes(topology, survey)
        away = (each for each in topology.processes if survey.unknown.get(each.name) == "away" and not is_dry)
        unreached = {name: "its host does not answer" for each in away for name in survey.running_in(each, topology)}
        for name in command.halts.causes_for(nodes):  # it has no old code, but must start before others are stopped
            if name in topology.homes() and name not in (*nodes, *survey.stopped, *survey.ready):
                typer.echo(f"~ {name}: its last start has failed")
                nodes.append(name)
    running, meant = meant_instances(home, lock, nodes, is_strict=is_dry)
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
        warn_after_return(command.store, wanted, say)
        warn_of_launcher(home, lock, wanted.topology, say)
    changes = [NodeChange("~" if verb == "restart" else "+", name) for name in meant]
    if verb == "restart":
        part = RESTART_CHANGED if is_changed else RESTART
        loading = reloaded_among(wanted.topology, meant, survey)
    else:
        part = START
        reloaded_among(wanted.topology, survey.stopped.intersection(meant), survey)
        pairs = zip(running.processes, wanted.topology.processes, strict=True)
        anew = (new for old, new in pairs if new.code != old.code and new.name not in codes)
        loading = [name for process in anew for name in process.instance_names if name in meant]
    plan = PlannedChange(part, command, running, wanted, survey, changes, loading, may_erase=yes)
    plan.check()
    if is_changed:
        warn_of_new_classes(running)
    if not meant or is_dry:
        typer.echo(f"nothing was done: {len(meant)} to restart" if meant else "nothing to restart: no code has changed")
    if is_dry or not (meant or codes):
        return RequestOutcome(failed=unreached)

    def take(step: DeployStep) -> RequestOutcome:
        if not step.nodes:
            return RequestOutcome()
        renewals = renewals_of(running, wanted.topology, step.nodes)
        own = replace(request, nodes=tuple(step.nodes), renewed=renewals, code=None if present is None else present.id)
        return ask_launcher_of(home, lock, own, after=step.later)

    with command.recorded(wanted, meant, is_whole=is_changed) as outcome:
        if not is_changed:  # a node that starts in a running process imports from that process's code
            command.use_code(codes)
        plan.carry_out(take, outcome, print_outcome)
        if is_changed and not outcome.failed:
            command.use_code(codes)
    outcome.failed |= unreached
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
        warn_of_shared(running, changed, say)
        running = running.with_processes(with_renewed(running, changed))
    if present is None:
        return WantedRelease(running), {}
    topology, codes = for_nodes(running, present.id, meant, survey, is_restart=verb == "restart", is_whole=is_changed)
    return WantedRelease(topology, {} if present.code is None else {present.id: present.code}, present), codes


def changed_nodes(topology: Topology, survey: CodeSurvey) -> list[str]:
    """Show and return the instances whose processes run old code. Raises `UserError` and `Refused`."""
    if topology.has_pods:
        raise UserError(
            f"this command cannot deploy code to Kubernetes pods; export and apply their manifests: {command_name()} "
            "export kubernetes"
        )
    if is_inline(topology):
        raise UserError(
            f"the topology {topology.name} runs inline, in one process, so restarting a node does not reload its "
            f"code. To load new code, stop the topology and start it again: {how_to_load(topology)}"
        )
    for process in topology.processes:
        state = survey.unknown.get(process.name)
        names = " ".join(survey.running_in(process, topology))
        if names and state in SILENT:
            hint = f"Try again. If the process hangs, restart it first: {command_name()} restart {names}"
            raise Refused(
                f"nothing was changed: the process {process.name} does not answer, so zactor cannot tell which "
                f"version of the code it runs. {hint}"
            )
        if names and state == "away":
            say(f"the host of {process.name} does not answer, so old code may still run there; call this again later")
        elif names and state == "gone":
            say(f"{process.name} is not running; start it with the present code: {command_name()} start {names}")
    try:
        changed = changed_processes(survey, topology)
    except UserError as problem:
        raise Refused(f"nothing was changed: {problem}") from None
    found = []
    for process in (each for each in topology.processes if each.name in changed):
        for name in survey.running_in(process, topology):
            typer.echo(harmless(f"~ {name}: new code in {listing(changed[process.name])}"))
            found.append(name)
    return found


def warn_of_new_classes(topology: Topology) -> None:
    """Name the classes of a Python file's topology that have no node, since only `up` adds nodes."""
    file = Path(topology.folder, Path(topology.file).name)
    if file.suffix != ".py":
        return
    from zactor.topology.python_file import node_names

    try:
        missing = [name for name in apart(node_names, file) if name not in topology.nodes]
    except UserError as problem:
        say(f"the classes of {file.name} no longer form a valid topology: {problem}")
        return
    if missing:
        hint = f"to start new nodes, call `{command_name()} up --code {file.name}` with the flags that you gave before"
        say(f"{file.name} now also defines {listing(missing)}, but a restart starts no new node; {hint}")
