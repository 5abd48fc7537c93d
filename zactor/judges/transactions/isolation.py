"""The judges of isolation levels: each level forbids certain cycles of dependencies (Adya 1999).

    level                 forbids a cycle                                          Adya's names
    read-committed        of ww and wr                                             G0, G1c
    snapshot-isolation    in which no two rw follow each other                     G-single, and G-nonadjacent
    serializable          of ww, wr and rw                                         G2-item
    strict-serializable   of these, and "had ended before the other began"         the same, with "-realtime"

The rule for snapshot isolation is that of Cerone and Gotsman 2016, "Analysing Snapshot Isolation". A judge looks for
the cycles of the weaker levels first, so that it reports the gravest anomaly. Begin with `judge_isolation`.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection, Hashable, Iterator, Sequence
from typing import NamedTuple

from zactor.judges.history import Operation
from zactor.judges.transactions.cycles import cycle_anomaly
from zactor.judges.transactions.graph import HUB, PrecedenceGraph
from zactor.judges.transactions.lists import steps_text, transactions_in
from zactor.judges.transactions.unread import OutOfSteps, hopeless_orders
from zactor.judges.transactions.versions import UNREAD, Anomaly, VersionOrders
from zactor.judges.verdict import Verdict, VerdictWithTexts
from zactor.values.texts.phrases import counted

READ_COMMITTED = "read-committed"
SNAPSHOT_ISOLATION = "snapshot-isolation"
SERIALIZABLE = "serializable"
STRICT_SERIALIZABLE = "strict-serializable"

ISOLATION_LEVELS = (READ_COMMITTED, SNAPSHOT_ISOLATION, SERIALIZABLE, STRICT_SERIALIZABLE)

_EARLIEST = -(1 << 62)  # the rank of a hub that any search may pass


def judge_isolation(operations: Sequence[Operation], level: str, steps_max: int) -> Verdict:
    """Judge transactions on lists. `steps_max` limits the search of snapshot isolation. Raises `WrongOperation`."""
    orders = VersionOrders(transactions_in(operations))
    try:
        anomaly = next(_anomalies(orders, level, steps_max), None)
    except OutOfSteps:
        because = f"after {steps_max} steps, no order was found for the appends that nobody has read"
        return Verdict("unknown", f"{because}; read each key once more at the end, or allow more --steps")
    if anomaly is None:
        committed = len(orders.committed)
        return Verdict("ok", f"{level} holds for {counted(len(operations), 'transaction')}, with {committed} committed")
    involved = {id(each): each.operation for each in anomaly.transactions}
    evidence = tuple(sorted(involved.values(), key=lambda operation: operation.invoked))
    heading = f"{anomaly.name} in {counted(len(evidence), 'transaction')}, which {level} forbids"
    because = "\n  ".join([heading, *anomaly.sentences])
    return VerdictWithTexts("violation", because, evidence, tuple(map(steps_text, evidence)))


def _anomalies(orders: VersionOrders, level: str, steps_max: int) -> Iterator[Anomaly]:
    """Yield the anomalies that a level forbids, the gravest first. Each check assumes that those before found none."""
    yield from orders.anomalies(allows_lost_updates=level == READ_COMMITTED)
    edges = _edges_of(orders, with_rw=level != READ_COMMITTED)
    if cycle := _graph(orders, edges.ww, edges.wr).shortest_cycle():
        yield cycle_anomaly(orders, _graph(orders, edges.ww).shortest_cycle() or cycle)
    if level == READ_COMMITTED:
        return
    whole = _graph(orders, edges.ww, edges.wr, edges.rw)
    for key, readers in edges.last_readers.items():
        _connect(whole, readers, orders.keys[key].unread)
    if cycle := whole.shortest_cycle():  # else the history is serializable, and so has snapshot isolation
        snapshots = _snapshot_graph(orders, edges)
        if graver := snapshots.shortest_cycle():
            yield cycle_anomaly(orders, graver)
        elif level == SNAPSHOT_ISOLATION:
            yield from _unordered_appends(orders, snapshots, steps_max)
        else:
            yield cycle_anomaly(orders, cycle)
    if level == STRICT_SERIALIZABLE:
        _add_real_time(whole, orders)
        if cycle := whole.shortest_cycle():
            yield cycle_anomaly(orders, cycle)


class _Edges(NamedTuple):
    """The dependencies as pairs of transactions, and by key the transactions that come before all unread appends."""

    ww: list[tuple[int, int]]
    wr: list[tuple[int, int]]
    rw: list[tuple[int, int]]
    last_readers: dict[Hashable, list[int]]


def _edges_of(orders: VersionOrders, *, with_rw: bool) -> _Edges:
    edges = _Edges([], [], [], {})
    for index in orders.committed:
        for each in orders.dependencies(index, with_rw=with_rw):
            if each.after == UNREAD:
                edges.last_readers.setdefault(each.key, []).append(index)
            else:
                getattr(edges, each.kind).append((each.before, each.after))
    return edges


def _graph(orders: VersionOrders, *edges: Sequence[tuple[int, int]]) -> PrecedenceGraph:
    """Return a graph with a node for each transaction, at its index."""
    graph = PrecedenceGraph()
    for index, transaction in enumerate(orders.transactions):
        graph.add_node(index, transaction.operation.invoked)
    for pairs in edges:
        for before, after in pairs:
            graph.successors[before].append(after)
    return graph


def _connect(graph: PrecedenceGraph, sources: Collection[int], targets: Collection[int]) -> None:
    """Let each of some nodes lead to each of some others."""
    if len(sources) > 1 and len(targets) > 1:
        hub = graph.add_node(HUB, _EARLIEST)
        graph.successors[hub] += targets
        targets = [hub]
    for source in sources:
        graph.successors[source] += targets


def _snapshot_graph(orders: VersionOrders, edges: _Edges) -> PrecedenceGraph:
    """Return a graph with the begin and the commit of each transaction, whose cycles have no two rw in a row.

    A transaction begins after the commits that it depends on, and before the commits that it has not seen.
    """
    graph = PrecedenceGraph()
    for index, transaction in enumerate(orders.transactions):
        begin = graph.add_node(index, transaction.operation.invoked)
        graph.successors[begin].append(graph.add_node(index, transaction.operation.invoked))
    for before, after in (*edges.ww, *edges.wr):
        _add_commit_before_begin(graph, before, after)
    for before, after in edges.rw:
        graph.successors[2 * before].append(2 * after + 1)
    for key, readers in edges.last_readers.items():
        _connect(graph, [2 * each for each in readers], [2 * each + 1 for each in orders.keys[key].unread])
    return graph


def _add_commit_before_begin(graph: PrecedenceGraph, before: int, after: int) -> None:
    graph.successors[2 * before + 1].append(2 * after)
    graph.successors[2 * before].append(2 * after)  # so a shortest cycle has one node of each of its transactions


def _unordered_appends(orders: VersionOrders, snapshots: PrecedenceGraph, steps_max: int) -> Iterator[Anomaly]:
    """Yield an anomaly if each order of the appends that nobody has read closes a cycle. Raises `OutOfSteps`."""
    rivals = {key: order.unread for key, order in orders.keys.items() if len(order.unread) > 1}
    assumed = hopeless_orders(snapshots, rivals, steps_max)
    for order in assumed:
        _add_commit_before_begin(snapshots, order.before, order.after)
    if assumed and (cycle := snapshots.shortest_cycle()):
        yield cycle_anomaly(orders, cycle, assumed)


def _add_real_time(graph: PrecedenceGraph, orders: VersionOrders) -> None:
    """Let each answered transaction lead to all that begin after its end, through a row of hubs: one for each end."""
    operations = {index: orders.transactions[index].operation for index in orders.committed}
    ends = sorted((each.completed, index) for index, each in operations.items() if each.completed is not None)
    first_hub = len(graph.owners)
    for position, index in ends:
        hub = graph.add_node(HUB, position)
        graph.successors[index].append(hub)
        if hub > first_hub:
            graph.successors[hub - 1].append(hub)
    for index, operation in operations.items():
        if ended_count := bisect_left(ends, (operation.invoked,)):
            graph.successors[first_hub + ended_count - 1].append(index)
