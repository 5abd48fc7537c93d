"""`workflow`: starts, lists, cancels and retries the runs of workflows, and tries new code on those that wait."""

from __future__ import annotations

import asyncio
import contextlib
import sys
from pathlib import Path
from typing import Annotated

import typer

from zactor.cli.asking import NodeAsker
from zactor.cli.client import TopologyClient, run
from zactor.cli.commands.ask import BodyOption, FieldsArgument, show_answers
from zactor.cli.commands.topology import FileArgument
from zactor.cli.common import (
    DEFAULT_FILE,
    DIFFERS,
    FAILED,
    OK,
    STANDARD,
    DirOption,
    JsonOption,
    OutputOption,
    TimeoutOption,
    home_for,
    load_file,
    print_json,
    say,
    seconds,
    write_file,
)
from zactor.cli.parsing.flags import ONLY, Commands, TopologyFlags
from zactor.cli.parsing.message_args import ExactOption
from zactor.clients.run_calls import NO_END_S
from zactor.errors import Refused, UserError
from zactor.stateful.checks.runs_verdict import RunsVerdict
from zactor.stateful.durable.cli_parked import give_back, parked_at
from zactor.stateful.entities.cli_shards import check_started
from zactor.stateful.entities.client import raise_for_damage
from zactor.stateful.feeds.cli import follow
from zactor.stateful.limits.cli import pause, resume
from zactor.stateful.workflows.cli_many import CANCEL, RETRY, ManyRuns, RunAction, has_kept_pause, kept_pause
from zactor.stateful.workflows.cli_runs import say_no_match, show_run, statuses_of_runs
from zactor.stateful.workflows.history import PARKED, REFUSED, RUNNING
from zactor.stateful.workflows.messages import GetResult, ResumeRun, RetryFoundRun, RetryRun, RunStatus
from zactor.stateful.workflows.run_filter import RunSelection, selection_of
from zactor.topology.instances import workflows_in
from zactor.values.texts.phrases import counted
from zactor.values.texts.text import did_you_mean, harmless, one_line

app = Commands(no_args_is_help=True)

RunArgument = Annotated[str, typer.Argument(metavar="NODE:KEY", help="The run, such as checkouts:17.")]
RunsArgument = Annotated[
    list[str] | None,
    typer.Argument(
        metavar="NODE[:KEY]...", help="Runs, such as checkouts:17. With a filter, name nodes instead (default: all)."
    ),
]
StatusOption = Annotated[
    str | None,
    typer.Option("--status", metavar="STATUS", help="Only these: running, parked, done, refused, cancelled."),
]
PrefixOption = Annotated[str | None, typer.Option("--prefix", metavar="TEXT", help="Only keys that begin with this.")]
ErrorOption = Annotated[
    str | None,
    typer.Option("--error", metavar="TEXT", help="Only runs whose error, or last failed attempt, contains this text."),
]
StartedSinceOption = Annotated[
    str | None,
    typer.Option("--since", metavar="TIME", help="Only runs started after this time, such as 10:15:00 or 5m (ago)."),
]
StartedUntilOption = Annotated[
    str | None, typer.Option("--until", metavar="TIME", help="Only runs started before this time, such as 2h (ago).")
]
SqlOption = Annotated[
    str | None,
    typer.Option("--sql", metavar="CONDITION", help="Only runs that meet this SQL condition, as in `state query`."),
]
DryRunOption = Annotated[bool, typer.Option("--dry-run", help="Only name the runs, and change nothing.")]


@app.callback()
def workflow() -> None:
    """Start, list, cancel and retry runs of workflows, pause their limits, and try new code on them."""


@app.command()
def start(
    address: RunArgument,
    message: Annotated[str, typer.Argument(metavar="MESSAGE", help="The class of its first message.")],
    fields: FieldsArgument = None,
    body: BodyOption = None,
    again: Annotated[bool, typer.Option("--again", help="Also start a run if the key's last run has ended.")] = False,
    timeout: TimeoutOption = "30s",
    as_json: JsonOption = False,
    flags: TopologyFlags = ONLY,
) -> None:
    """Start a run, unless its key already has one, and show its status without waiting for the result."""
    timeout_s = seconds(timeout)

    async def work(client: TopologyClient) -> None:
        _check_run(client, address)
        first = await NodeAsker(client, address, timeout_s).built(message, fields or [], body)
        _show(address, await client.start(address, first, timeout_s, again=again), as_json)

    run(work, *flags)


@app.command()
def result(
    address: RunArgument,
    timeout: Annotated[
        str | None, typer.Option("--timeout", metavar="DURATION", help="Give up after this long; default: never.")
    ] = None,
    as_json: JsonOption = False,
    is_exact: ExactOption = False,
    flags: TopologyFlags = ONLY,
) -> None:
    """Wait until a run has ended, and print its result.

    The command fails if the run was refused, cancelled or parked. A timeout or Ctrl-C does not cancel the run.
    """
    timeout_s = NO_END_S if timeout is None else seconds(timeout)

    async def work(client: TopologyClient) -> None:
        _check_run(client, address)
        asker = NodeAsker(client, address, timeout_s, is_exact=is_exact)
        async with contextlib.aclosing(asker.answers(GetResult.__name__, [], None)) as batches:
            async for answers in batches:
                await asyncio.to_thread(show_answers, answers, as_json)

    run(work, *flags)


app.command()(follow)


@app.command()
def status(
    address: RunArgument, timeout: TimeoutOption = "30s", as_json: JsonOption = False, flags: TopologyFlags = ONLY
) -> None:
    """Show the status of a run, and the line where it waits. `state get` shows its history."""
    timeout_s = seconds(timeout)

    async def work(client: TopologyClient) -> None:
        _check_run(client, address)
        _show(address, await client.status(address, timeout_s), as_json)

    run(work, *flags)


@app.command()
def cancel(
    address: RunsArgument = None,
    only: StatusOption = None,
    prefix: PrefixOption = None,
    error: ErrorOption = None,
    since: StartedSinceOption = None,
    until: StartedUntilOption = None,
    sql: SqlOption = None,
    is_all: Annotated[bool, typer.Option("--all", help="Cancel all unfinished runs of the nodes.")] = False,
    is_dry_run: DryRunOption = False,
    timeout: TimeoutOption = "30s",
    as_json: JsonOption = False,
    flags: TopologyFlags = ONLY,
) -> None:
    """Cancel runs, and show their status.

    Each run gets `Cancelled` once, at its current await. To wait for its compensation, use `result`. Name the runs, or
    give a filter as for `list`. With a filter or `--all`, the command says first how many runs it has found, and
    cancels only these: a run that starts meanwhile is left alone, also under the same key. After an interruption,
    repeat the command. A parked run ends, too, unless its history does not fit the code, or its compensation fails.
    """
    timeout_s = seconds(timeout)
    wanted = selection_of(only, prefix, error, since, until, sql, will_act=True)

    async def work(client: TopologyClient) -> int:
        named = address or []
        if not _names_runs(client, named, wanted, CANCEL, is_all=is_all):
            many = ManyRuns(client, CANCEL, timeout_s, as_json=as_json)
            return await many.run(_started_nodes(client, named), wanted, is_dry_run=is_dry_run)
        for each in dict.fromkeys(named):
            found = await (client.status if is_dry_run else client.cancel)(each, timeout_s)
            _show(each, found, as_json)
            if found.status == PARKED and found.is_cancelled:
                ways = (
                    "fix the cause and run `workflow retry`, or delete the run with `state erase`, which skips "
                    "its cleanup code"
                )
                say(f"{one_line(each)} is cancelled, and stays parked: {ways}")
        return OK

    run(work, *flags)


@app.command(name="list")
def list_runs(
    nodes: Annotated[list[str] | None, typer.Argument(metavar="NODE...", help="Default: all workflows.")] = None,
    only: StatusOption = None,
    prefix: PrefixOption = None,
    error: ErrorOption = None,
    since: StartedSinceOption = None,
    until: StartedUntilOption = None,
    sql: SqlOption = None,
    limit: Annotated[int | None, typer.Option("--limit", metavar="N", min=1, help="List at most N runs.")] = None,
    timeout: TimeoutOption = "30s",
    as_json: JsonOption = False,
    flags: TopologyFlags = ONLY,
) -> None:
    """List runs, each with its status, the line where it waits, and its failure or the attempt of a failing step.

    A run has to meet all conditions of the filter. With a filter, the count comes first, on standard error.
    `state list` counts the runs by line.
    """
    timeout_s = seconds(timeout)
    wanted = selection_of(only, prefix, error, since, until, sql)

    def show(found: list[tuple[str, RunStatus]]) -> None:
        for address, each in found:
            _show(address, each, as_json)

    async def work(client: TopologyClient) -> None:
        damage: dict[str, list[str]] = {node: [] for node in _started_nodes(client, nodes)}
        found: list[tuple[str, RunStatus]] = []
        total = 0
        for node, blocks in damage.items():
            left = sys.maxsize if limit is None else limit - len(found)
            own, count = await statuses_of_runs(client, node, wanted, left, timeout_s, blocks)
            found += own
            total += count
        if wanted.is_given and total:
            say(f"{counted(total, 'run')} found")
        elif wanted.is_given:
            say_no_match(damage, wanted.statuses, wanted)
        await asyncio.to_thread(show, found)  # a full pipe must not stop the heartbeats of the client
        for node, blocks in damage.items():
            raise_for_damage(node, blocks)

    run(work, *flags)


@app.command()
def retry(
    addresses: RunsArgument = None,
    only: StatusOption = None,
    prefix: PrefixOption = None,
    error: ErrorOption = None,
    since: StartedSinceOption = None,
    until: StartedUntilOption = None,
    sql: SqlOption = None,
    is_all: Annotated[
        bool, typer.Option("--all", help="Retry all parked and failing runs of the named nodes.")
    ] = False,
    repeat_asks: Annotated[
        bool, typer.Option("--repeat-asks", help="Let steps repeat asks whose idempotency keys have expired.")
    ] = False,
    is_dry_run: DryRunOption = False,
    timeout: TimeoutOption = "30s",
    as_json: JsonOption = False,
    flags: TopologyFlags = ONLY,
) -> None:
    """Retry parked runs and failing steps now, and show their status. A run that fails again stays parked.

    Name the runs, or give a filter or `--all`, as for `cancel`. A step that waits for its next attempt makes an extra
    attempt now, or as soon as its limit allows. That attempt uses none of its `retries`, and does not put off the next
    one. A run gets at most 1,000 extra attempts. `--status parked` leaves such steps alone.

    If a failed step has parked the run, the retry repeats that step. Likewise, it repeats an ask whose handler failed
    in a durable actor. It also repeats the other failed calls from the same line of your code, and each call
    that failed while the run was parked and whose error would end another task.

    If a timeout of `receive` or `ask` has parked the run, the retry continues with a signal or an answer that has
    arrived since. But if your code now catches the timeout, the run gets the timeout.

    When an error parks a run, zactor holds back the cleanup of `finally` and `with` blocks. That cleanup runs once,
    after the retry.

    If an `except` block caught the error and awaited something, that block has really run. The step then cannot be
    repeated, and the status says so. `lost retry` does the same as this command, and `lost drop` refuses a parked run.
    """
    timeout_s = seconds(timeout)
    wanted = selection_of(only, prefix, error, since, until, sql, will_act=True)

    action = RETRY._replace(message=lambda started_us: RetryFoundRun(started_us=started_us, repeats_asks=repeat_asks))

    async def work(client: TopologyClient) -> int:
        named = addresses or []
        if not _names_runs(client, named, wanted, action, is_all=is_all):
            many = ManyRuns(client, action, timeout_s, as_json=as_json)
            return await many.run(_started_nodes(client, named), wanted, is_dry_run=is_dry_run)
        parked: dict[str, str] = {}  # the ids of parked messages, by their runs
        for node in dict.fromkeys(each.partition(":")[0] for each in named):
            found = await parked_at(client, node, timeout_s)
            parked |= {each.target: each.id for each in found if each.message == ResumeRun.__name__}
        has_failed = False
        for address in dict.fromkeys(named):
            if repeat_asks and not is_dry_run:
                retried = await client.ask(address, RetryRun(repeats_asks=True), timeout_s)
                _show(address, retried, as_json)
                has_failed |= retried.status != RUNNING
            elif not await _retry(client, address, parked.get(address), timeout_s, as_json=as_json, is_dry=is_dry_run):
                has_failed = True
        return FAILED if has_failed else OK

    run(work, *flags)


app.command()(pause)
app.command()(resume)


def _names_runs(
    client: TopologyClient, addresses: list[str], wanted: RunSelection, action: RunAction, *, is_all: bool
) -> bool:
    """Return whether a command names its runs one by one, and not by a filter or `--all`. Raises `UserError`."""
    if not set(wanted.statuses) & set(action.statuses):
        raise UserError(f"{action.verb} applies only to runs that are {' or '.join(action.statuses)}; change --status")
    if wanted.is_given or is_all:
        for each in addresses:
            if ":" in each:
                raise UserError(
                    f"{one_line(each)} names a single run, but a filter or --all selects among all runs of a node; "
                    "name only the node, without :KEY"
                )
        return False
    for each in addresses or ["NODE"]:
        if ":" not in each:
            if addresses:
                _check_node(client, each)
            which = "parked and failing" if action.verb == RETRY.verb else "running and parked"
            ways = f"give a filter such as --error or --sql, or add --all for all {which} runs"
            raise UserError(f"the address of a run needs a key: write {each}:KEY, {ways}")
        _check_run(client, each)
    return True


def _started_nodes(client: TopologyClient, nodes: list[str] | None) -> list[str]:
    """Return the named workflows, or else all. Raises `UserError` for one that is stopped."""
    chosen = list(dict.fromkeys(nodes or sorted(_all_workflows(client))))
    for node in chosen:
        _check_node(client, node)
        check_started(client, node)
    return chosen


async def _retry(
    client: TopologyClient, address: str, parked: str | None, timeout_s: float, *, as_json: bool, is_dry: bool = False
) -> bool:
    """Retry a run by the id of its `parked` message, or else its failing step. Show it, and return if it goes on."""
    try:
        if parked is not None and not is_dry:
            await give_back(client, parked, timeout_s)
        found = await client.status(address, timeout_s)
        is_failing = parked is None and found.attempt > 0
        if is_failing and not is_dry:
            found = await client.ask(address, RETRY.message(found.started_ns // 1000), timeout_s)
            if has_kept_pause(found):
                raise kept_pause()
    except Refused as problem:
        say(f"{one_line(address)}: {problem}")
        return False
    if parked is None and not is_failing:
        say(f"{one_line(address)} is not parked, and no step waits for its next attempt: it is {found.status}")
        if found.status == REFUSED:
            say("the run has ended; `workflow start --again` repeats all its asks and steps, with new idempotency keys")
        return False
    _show(address, found, as_json)
    return is_dry or found.status != PARKED


@app.command()
def export(
    nodes: Annotated[list[str] | None, typer.Argument(metavar="NODE...", help="Default: all workflows.")] = None,
    output: OutputOption = None,
    timeout: TimeoutOption = "30s",
    flags: TopologyFlags = ONLY,
) -> None:
    """Write the histories of the runs that have not ended, for `workflow check --runs` on another computer."""
    from zactor.stateful.checks.run_files import exported  # it brings the simulator along

    timeout_s = seconds(timeout)
    if output is None and sys.stdout.isatty():
        raise UserError("the exported histories cannot be written to a terminal: name a file, such as -o runs.jsonl")

    async def work(client: TopologyClient) -> None:
        for node in nodes or ():
            _check_node(client, node)
        chosen = dict.fromkeys(nodes or _all_workflows(client))
        pieces = [each async for each in exported(client, chosen, timeout_s)]
        if output is None or output == STANDARD:
            await asyncio.to_thread(sys.stdout.buffer.writelines, pieces)
            return
        write_file(output, pieces)

    run(work, *flags)


@app.command()
def check(
    file: FileArgument = DEFAULT_FILE,
    runs: Annotated[
        Path | None,
        typer.Option("--runs", metavar="FILE", help="A file of `workflow export`, or - for standard input."),
    ] = None,
    timeout: TimeoutOption = "30s",
    as_json: JsonOption = False,
    folder: DirOption = None,
) -> int:
    """Replay the waiting runs against the code of a topology, without effects, as `up` does.

    The runs are those of that topology, whether it runs or not, or those of `--runs`. Exit code 4 means that a run
    would differ from its history, or that the code cannot read a feed. The command lists each such run. A file of
    `--runs` has no feeds.

    `up`, `start` and `restart` make the same check. They read the runs of a stopped node from its folders. Folders on
    other hosts are copied to this computer for the check. `export kubernetes` reads the runs through kubectl, for at
    most 60 s; that was tested against a stand-in for kubectl.

    New code is also refused if its runs cannot be read. A topology that is down starts with a warning if only parked
    runs would differ, and with `up --accepted`, which parks the runs that differ. With `--adopt-state NODE`, or an
    export with `--offline`, there is no check.
    """
    from zactor.stateful.checks.run_files import verdicts_of_file
    from zactor.stateful.checks.trial import try_stopped_workflow, try_workflows  # these bring the simulator along

    timeout_s = seconds(timeout)
    if runs == file == STANDARD:
        raise UserError(
            "cannot read both the topology and --runs from `-`: standard input can be read only once; name a file for "
            "one of them"
        )
    topology = load_file(file)
    home = home_for(topology, folder)
    workflows = workflows_in(topology)
    if not workflows:
        raise UserError(f"{topology.name} has no workflow")
    if runs is not None:
        name = "standard input" if runs == STANDARD else str(runs)
        content = sys.stdin.buffer.read() if runs == STANDARD else runs.read_bytes()
        found = {each.node: each for each in verdicts_of_file(topology, content, name)}
        if not found:
            raise UserError(f"{name} has no exported runs of the workflows {', '.join(workflows)}")
        verdicts = [found.get(node, RunsVerdict(node)) for node in workflows]
    elif home.running() is not None:
        verdicts = try_workflows(home, topology, timeout_s)
    else:
        verdicts = [try_stopped_workflow(home, topology, each) for each in workflows.values()]
    for each in verdicts:
        if each.warning and not as_json:
            say(each.warning)
        if each.loss and not as_json:
            say(each.loss)
        if as_json:
            print_json(each)
        elif each.unread:
            say(each.note)
        elif each.objection:
            typer.echo(harmless(each.objection))
            for key in each.differing:
                typer.echo(f"  {one_line(f'{each.node}:{key}')} differs")
        else:
            count = counted(each.checked, "waiting run replays", "waiting runs replay")
            typer.echo(f"{each.node}: ok, {count if each.checked else 'no run waits'}")
    if any(each.objection for each in verdicts):
        return DIFFERS
    return FAILED if any(each.unread for each in verdicts) else OK


def _all_workflows(client: TopologyClient) -> list[str]:
    if client.book.rights is not None:
        raise UserError(
            "cannot list the workflows when you connect with a key file; name the nodes of the workflows as arguments"
        )
    return list(workflows_in(client.topology))


def _check_node(client: TopologyClient, node: str) -> None:
    book = client.book
    keyed = (name for name, is_keyed in book.sharded.items() if is_keyed)  # a key file knows no more than that
    known = sorted(workflows_in(client.topology) if book.rights is None else keyed)
    if node not in known:
        hint = did_you_mean(node, known) or f" The workflows are: {', '.join(known) or 'none'}."
        raise UserError(f"{node[:80]!r} is not a workflow.{hint}")


def _check_run(client: TopologyClient, address: str) -> None:
    node, colon, _ = address.partition(":")
    _check_node(client, node)
    if not colon:
        raise UserError(
            f"the address of a run needs a key: write {node}:KEY, and list the runs with: zactor state list {node}"
        )
    check_started(client, node)


def _show(address: str, found: RunStatus, as_json: bool) -> None:
    show_run(address, found, as_json=as_json)
    if found.is_new is False and not as_json:
        hint = "; --again starts a new run" if found.ended_ns else ""
        typer.echo(f"nothing was started, since a run with this key already exists{hint}", err=True)
