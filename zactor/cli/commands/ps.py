"""`ps`: shows the state of a running topology's nodes, with counts of handled and lost messages."""

from __future__ import annotations

import sys
import time
from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Annotated, Literal

import typer

from zactor.cli.client import TopologyClient, with_client
from zactor.cli.common import DirOption, JsonOption, NodeOption, TopologyOption, lost_line, print_json, print_table, say
from zactor.cli.node_reports import SHARD_REPORTS
from zactor.cli.output import terminal
from zactor.clients.addresses import node_of
from zactor.clients.node_states import NodeRow, reports_in, states
from zactor.errors import Forbidden, UserError
from zactor.kernel.addresses import parse_address, shard_of
from zactor.kernel.delivery.mailroom import TAKEN_BACK
from zactor.kernel.formats.reports import LimitCounts, MessageBooks, PauseReport, ProcessInspection
from zactor.live.book import Book
from zactor.live.home.folders import command_name
from zactor.topology.model import is_like
from zactor.values.texts.phrases import shortened
from zactor.values.texts.text import harmless, one_line

app = typer.Typer()

CELL_LENGTH_MAX = 60


BUSY_MS = 100
"""Milliseconds by which a loop must be late for its process to count as busy."""

_Column = Literal["node", "state", "host", "pid", "mailbox", "handled", "restarts", "waits_for", "last_error"]


@app.command()
def ps(
    name: Annotated[
        str | None,
        typer.Argument(
            metavar="NODE", help="Show only this node. For a node that is keyed or has copies, show its shards."
        ),
    ] = None,
    topology: TopologyOption = None,
    node: NodeOption = None,
    as_json: JsonOption = False,
    folder: DirOption = None,
) -> None:
    """Show the nodes: state, mailbox and what they wait for."""

    if name is not None and node is not None:
        raise UserError("write NODE or -n PATTERN, not both")

    async def work(client: TopologyClient) -> None:
        if name is not None and node_of(name) in client.book.sharded:
            await _shards(client, name, as_json)
        else:
            await _ps(client, node if name is None else name, as_json)

    with_client(work, topology, folder)


async def _shards(client: TopologyClient, address: str, as_json: bool) -> None:
    """Show all shards of a node, or for an entity's address only the entity's shard."""
    node, _, slot = parse_address(address)
    client.ref(address)
    shards = SHARD_REPORTS.get(f"the node {node}")
    rows = await shards.rows(client, node)
    if address != node:
        rows = [rows[shard_of(slot, len(rows))]]
    if as_json:
        for row in rows:
            print_json(row)
    else:
        print_table(shards.columns, map(shards.cells, rows))


async def _ps(client: TopologyClient, pattern: str | None, as_json: bool) -> None:
    rights = client.book.rights
    if rights is not None and "watch" not in rights.may:  # no process reports a node to it, so all would seem stopped
        raise Forbidden(rights.refusal("watch", pattern or "the nodes"))
    every_row, answers = await states(client)
    rows = [row for row in every_row if is_like(row["node"], pattern)]
    if not rows:
        raise UserError(f"no node matches {pattern!r}; the nodes are {', '.join(sorted(client.book.nodes))}")
    if as_json:
        for row in rows:
            print_json(row)
        for text in client.book.unreached:
            say(text)
        return
    for row in rows:
        for_people(row)
    rows.sort(key=lambda row: terminal.urgency(row["state"]))
    _print_nodes(rows)
    _print_entities([row for row in rows if "entities" in row])
    _print_limits([row for row in rows if "limit" in row])
    _print_schedules(rows)
    reports = reports_in(answers)
    _print_messages(client, reports)
    sys.stdout.writelines(f"WARNING: {harmless(text)}\n" for text in client.book.unreached)
    show_troubles(rows)
    _print_release(client, reports)
    if len(versions := _versions(every_row)) > 1:
        sys.stdout.write(f"several versions of zactor: {'; '.join(versions)}\n")


def _print_nodes(rows: list[NodeRow]) -> None:
    columns: list[_Column] = ["node", "state", "pid", "mailbox", "handled", "restarts", "waits_for", "last_error"]
    if any(row["host"] for row in rows):
        columns.insert(2, "host")
    cells = [[_cell(row[column]) for column in columns] for row in rows]
    print_table([column.upper().replace("_", " ") for column in columns], cells)


def _print_messages(client: TopologyClient, reports: list[ProcessInspection]) -> None:
    """Print the totals of messages, the losses, and the outboxes that wait."""
    if client.book.rights is None:  # a client with a key does not get the totals of processes
        books = [report["books"] for report in reports if "books" in report]
        dead = _added(*(report.get("dead_letters", {}) for report in reports), client.book.dead_letters)
        sys.stdout.write(_books_line(books, dead) + "\n")
    # The most messages that may have been lost with each process, by the reports of all others.
    lost = _added(*(report.get("lost", {}) for report in reports), client.book.lost)
    for process, count in sorted(lost.items()):
        is_sharded = process.partition("/")[0] in client.book.sharded
        again = "; those for entities and copies are sent again" if is_sharded else ""
        sys.stdout.write(f"{lost_line(process, count, has_died=_has_died(client.book, process))}{again}\n")
    sys.stdout.writelines(f"{line}\n" for line in _outboxes(client.book, reports))


def _has_died(book: Book, process: str) -> bool:
    """Return whether the launcher has seen a process fail. A process whose connection has ended may still run."""
    entry = book.processes.get(process)
    has_ended = entry is not None and (entry.incarnation > 1 or entry.endpoint is None)
    return has_ended and any(book.nodes.get(node) == process for node in book.errors)


def _print_release(client: TopologyClient, reports: list[ProcessInspection]) -> None:
    """Say if a deploy has stopped halfway, or if the files differ from what runs. Only the launcher's home knows."""
    if client.book.rights is None and (client.home.folder / "releases").is_dir():
        from zactor.cli.deploys.listing import release_lines

        lines = release_lines(client.home, client.topology, {each["process"]: each for each in reports})
        sys.stdout.writelines(f"{harmless(line)}\n" for line in lines)


def _print_entities(rows: list[NodeRow]) -> None:
    """Print a row for each process of a node with keys or copies."""
    names = list({name: None for row in rows for name in row["entities"]})
    cells = [[row["node"], *(f"{row['entities'].get(name, 0):,}" for name in names)] for row in rows]
    if cells:
        print_table(["NODE", *("SHARDS LED" if name == "shards" else name.upper() for name in names)], cells)


def _print_limits(rows: list[NodeRow]) -> None:
    """Print the permits and the waiters of each limit."""
    if cells := [_limit_cells(row["node"], row["limit"]) for row in rows]:
        print_table(["LIMIT", "PERMITS", "WAITING", "KEYS"], cells)
    if cells := [_pause_cells(row["node"], each) for row in rows for each in row.get("pauses", ())]:
        print_table(["PAUSED", "WAITING", "UNTIL"], cells)


def _limit_cells(instance: str, counts: LimitCounts) -> list[str]:
    return [instance, f"{counts['permits']:,}", f"{counts['waiting']:,}", f"{counts['keys']:,}"]


def _pause_cells(instance: str, pause: PauseReport) -> list[str]:
    """Return the row for the pause of a limit, or of one of its keys."""
    node, _, _ = instance.partition("/")
    until_ns = pause["until_ns"]
    until = "resume" if until_ns is None else time.strftime("%Y-%m-%dT%H:%M:%S", time.localtime(until_ns // 10**9))
    return [node if pause["key"] is None else one_line(f"{node}:{pause['key']}"), f"{pause['waiting']:,}", until]


def _print_schedules(rows: list[NodeRow]) -> None:
    """Print the next time of each schedule."""
    found = ((row["node"].partition("/")[0], each) for row in rows for each in row.get("schedules", ()))
    if cells := sorted([node, each["name"], f"{each['line']} {each['zone']}", each["next"]] for node, each in found):
        print_table(["NODE", "SCHEDULE", "CRON", "NEXT"], cells)


def show_troubles(rows: list[NodeRow]) -> None:
    """Print the parked messages, troubles and warnings of the nodes in these rows."""
    sys.stdout.writelines(f"{harmless(line)}\n" for line in trouble_lines(rows))


def trouble_lines(rows: list[NodeRow]) -> Iterator[str]:
    """Yield the lines of `show_troubles`."""
    for row in rows:
        if count := row.get("set_aside"):
            yield f"{row['node']}: {count} parked; see: {command_name()} lost"
        yield from (f"{row['node']}: {trouble}" for trouble in row.get("troubles", ()))
        yield from (f"{row['node']}: WARNING {name}: {text}" for name, text in row.get("warnings", {}).items())


def for_people(row: NodeRow) -> None:
    """Change a row of `--json` in place for the table. A node whose process is late gets the state `busy`."""
    row["restarts"] = row["restarts_in_all"]
    row["waits_for"] = row["awaits"] or row["waits_for"]
    if row["state"] == "hung" and row["silent_ms"] is not None:
        row["last_error"] = f"{row['last_error']}, silent for {row['silent_ms'] / 1000:.1f} s"
    if (row["late_ms"] or 0) > BUSY_MS and row["mailbox"] is not None:
        row["state"] = "busy"


def _versions(rows: list[NodeRow]) -> list[str]:
    """Return the running versions of zactor, each with its nodes."""
    nodes: dict[str, list[str]] = {}
    for row in rows:
        if row["state"] not in ("stopped", "gone") and row["version"] is not None:
            nodes.setdefault(row["version"], []).append(row["node"])
    return [f"{version} in {', '.join(names)}" for version, names in sorted(nodes.items())]


def _cell(value: object) -> str:
    """Shorten a value to one line of a table's cell. `--json` has the whole value."""
    if value is None:
        return "-"
    first_line, _, _ = str(value).partition("\n")
    return shortened(first_line, CELL_LENGTH_MAX)


def _books_line(books: list[MessageBooks], dead: Counter[str]) -> str:
    sent = sum(each["sent"] for each in books)
    handled = sum(each["handled"] for each in books)
    waiting = sum(each["queued"] + each["outbox"] for each in books)
    # To take an ask back is the normal work of a balancer: nothing is lost.
    reasons = [f"{count} {reason}" for reason, count in sorted(dead.items()) if reason != TAKEN_BACK]
    return f"messages: {sent} sent, {handled} handled, {waiting} waiting; dead letters: {', '.join(reasons) or 'none'}"


def _outboxes(book: Book, reports: list[ProcessInspection]) -> Iterator[str]:
    """Yield a line for each outbox that waits for a process which cannot be reached."""
    hosts = {name: entry.host for name, entry in book.processes.items()}
    answering = {report.get("process") for report in reports}
    for report in reports:
        for peer in report.get("peers", ()):
            count = sum(lane["outbox"] for lane in peer.get("lanes", {}).values())
            if count and peer["state"] != "open":
                ends = hosts.get(report["process"]), hosts.get(peer["process"])
                is_cut = peer["process"] in answering and ends[0] != ends[1]
                cause = (
                    f"; both run, but hosts {ends[0]} and {ends[1]} do not reach each other both ways" if is_cut else ""
                )
                yield f"{count} waiting in the outbox of {report['process']} for {peer['process']}{cause}"


def _added(*counts: Mapping[str, int]) -> Counter[str]:
    total: Counter[str] = Counter()
    for each in counts:
        total.update(each)
    return total
