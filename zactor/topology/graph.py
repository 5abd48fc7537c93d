"""Draws a topology's nodes and links: as text, as Mermaid and as SVG.

The replicas of a node are one box. The SVG has layers as in Sugiyama, Tagawa and Toda (1981): a node stands left of the
targets of its links, and the boxes of a layer are sorted by the mean position of their neighbours.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator
from html import escape
from itertools import chain
from typing import NamedTuple

from zactor.topology.model import NodeSpec, Topology

BOX_HEIGHT = 44
GAP = 20
LAYER_GAP = 120
LETTER_WIDTH = 7
MARGIN = 16
"""Sizes in pixels."""

SWEEPS = 4
"""The number of times that the order of each layer is improved."""


class Edge(NamedTuple):
    """An arrow from a node to a node. `role` names the link; `detail` names the replicas, if not all are linked."""

    source: str
    target: str
    role: str
    detail: str
    is_topic: bool = False
    """True for a subscription, which points from the publisher. `role` is the topic; `detail` adds the patterns."""


def edges(topology: Topology) -> list[Edge]:
    """Return the links and subscriptions of all nodes, in the order of the file."""
    found = []
    for node in topology.nodes.values():
        for role, targets in node.links.items():
            by_node: dict[str, list[str]] = {}
            for target in targets:
                name, slash, index = target.partition("/")
                indexes = by_node.setdefault(name, [])
                if slash:
                    indexes.append(index)
            found += [Edge(node.name, name, role, ", ".join(indexes)) for name, indexes in by_node.items()]
        for source, patterns in node.subscribe.items():
            publisher, _, topic = source.partition(".")
            name, _, index = publisher.partition("/")
            details = [f"from {index}"] if index else []
            details += [each for each in patterns if each != "*"]
            found.append(Edge(name, node.name, topic or "all topics", ", ".join(details), is_topic=True))
    return found


def as_text(topology: Topology) -> str:
    """Return a line for each node, and below it a line for each of its links."""
    width = max(len(_label(node)) for node in topology.nodes.values())
    kinds = _kinds(topology)
    lines = {name: [f"{_label(node):{width}}  {kinds[name]}\n"] for name, node in topology.nodes.items()}
    for each in edges(topology):
        lines[each.source].append(f"  {each.role} {'=>' if each.is_topic else '->'} {each.target}{_bracketed(each)}\n")
    return "".join(chain.from_iterable(lines.values()))


def as_mermaid(topology: Topology) -> str:
    """Return a Mermaid flowchart for Markdown."""
    numbers = {name: f"n{number}" for number, name in enumerate(topology.nodes)}
    lines = ["flowchart LR"]
    kinds = _kinds(topology)
    for node in topology.nodes.values():
        text = f"{escape(_label(node))}<br/><small>{escape(kinds[node.name])}</small>"
        lines.append(f'  {numbers[node.name]}["{text}"]')
    for each in edges(topology):
        label = escape(each.role + _bracketed(each))
        arrow = f'-. "{label}" .->' if each.is_topic else f'-- "{label}" -->'
        lines.append(f"  {numbers[each.source]} {arrow} {numbers[each.target]}")
    return "\n".join(lines) + "\n"


def as_svg(topology: Topology) -> str:
    """Return a complete SVG picture."""
    kinds = _kinds(topology)
    boxes = _boxes(topology, kinds)
    width = max(box.x + box.width for box in boxes.values()) + MARGIN
    height = max(box.y for box in boxes.values()) + BOX_HEIGHT + MARGIN + GAP
    size = f'viewBox="0 0 {width} {height}" width="{width}" height="{height}"'
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" {size}>',
        f"<title>{escape(topology.name)}</title>",
        f"<style>{_STYLE}</style>",
        _ARROW,
    ]
    parts += [_line(boxes[each.source], boxes[each.target], each) for each in edges(topology)]
    parts += [_box(boxes[node.name], _label(node), kinds[node.name]) for node in topology.nodes.values()]
    return "\n".join([*parts, "</svg>"]) + "\n"


FORMATS: dict[str, Callable[[Topology], str]] = {"text": as_text, "mermaid": as_mermaid, "svg": as_svg}

_STYLE = (
    "text{font:13px system-ui,sans-serif;fill:#1a1a1a}.kind,.role{font-size:11px;fill:#666}"
    ".role{paint-order:stroke;stroke:#fff;stroke-width:4px}"
    "rect{fill:#f4f6fa;stroke:#5b6b8c;rx:6}.edge{fill:none;stroke:#5b6b8c}marker path{fill:#5b6b8c}"
)


_ARROW = (
    '<defs><marker id="arrow" viewBox="0 0 8 8" refX="8" refY="4" markerWidth="8" markerHeight="8" orient="auto">'
    '<path d="M0 0L8 4L0 8z"/></marker></defs>'
)


class Box(NamedTuple):
    x: int
    y: int
    width: int


def _boxes(topology: Topology, kinds: dict[str, str]) -> dict[str, Box]:
    boxes: dict[str, Box] = {}
    x = MARGIN
    layers = _layers(topology)
    tallest = max(map(len, layers))
    for layer in layers:
        nodes = [topology.nodes[name] for name in layer]
        widest = max(max(len(_label(node)), len(kinds[node.name])) for node in nodes)
        width = widest * LETTER_WIDTH + 2 * MARGIN
        y = MARGIN + GAP + (tallest - len(layer)) * (BOX_HEIGHT + GAP) // 2
        for name in layer:
            boxes[name] = Box(x, y, width)
            y += BOX_HEIGHT + GAP
        x += width + LAYER_GAP
    return boxes


def _layers(topology: Topology) -> list[list[str]]:
    """Return the names of the nodes in layers, each node right of its sources. A cycle is cut at its last link."""
    targets: dict[str, list[str]] = {name: [] for name in topology.nodes}
    sources: dict[str, list[str]] = {name: [] for name in topology.nodes}
    for source, target, *_ in edges(topology):
        targets[source].append(target)
        if sources[target][-1:] != [source]:
            sources[target].append(source)
    order = _after_their_targets(targets)
    place = {name: index for index, name in enumerate(reversed(order))}
    depth = dict.fromkeys(targets, 0)
    for name in reversed(order):
        for target in targets[name]:
            if place[target] > place[name]:  # any other link closes a cycle
                depth[target] = max(depth[target], depth[name] + 1)
    layers: list[list[str]] = [[] for _ in range(max(depth.values()) + 1)]
    for name in targets:
        layers[depth[name]].append(name)
    for sweep in range(SWEEPS):
        rank = {name: index / len(layer) for layer in layers for index, name in enumerate(layer)}
        near = targets if sweep % 2 else sources
        for layer in layers:
            layer.sort(key=lambda name: _middle([rank[each] for each in near[name]] or [rank[name]]))
    return layers


def _after_their_targets(targets: dict[str, list[str]]) -> list[str]:
    """Sort the names so that each follows its targets, except in cycles: a depth-first search without recursion."""
    done: dict[str, None] = {}
    begun: set[str] = set()
    for first in targets:
        ways: list[tuple[str, Iterator[str]]] = [] if first in begun else [(first, iter(targets[first]))]
        begun.add(first)
        while ways:
            name, rest = ways[-1]
            further = next((each for each in rest if each not in begun), None)
            if further is None:
                done[name] = None
                ways.pop()
            else:
                begun.add(further)
                ways.append((further, iter(targets[further])))
    return list(done)


def _middle(ranks: list[float]) -> float:
    return sum(ranks) / len(ranks)


def _box(box: Box, label: str, kind: str) -> str:
    middle = box.x + box.width // 2
    return (
        f'<rect x="{box.x}" y="{box.y}" width="{box.width}" height="{BOX_HEIGHT}"/>'
        f'<text x="{middle}" y="{box.y + 18}" text-anchor="middle">{escape(label)}</text>'
        f'<text class="kind" x="{middle}" y="{box.y + 35}" text-anchor="middle">{escape(kind)}</text>'
    )


def _line(source: Box, target: Box, edge: Edge) -> str:
    """Draw a curve with its role. A curve to the same layer, or back, goes over the boxes."""
    x = source.x + source.width
    y = source.y + BOX_HEIGHT // 2
    to_x = target.x
    to_y = target.y + BOX_HEIGHT // 2
    if to_x > x:
        bend = (to_x - x) // 2
        path = f"M{x} {y}C{x + bend} {y} {to_x - bend} {to_y} {to_x} {to_y}"
        label_x = (x + to_x) // 2
        label_y = (y + to_y) // 2 - 5
    else:
        x = source.x + source.width * 2 // 3
        to_x = target.x + target.width // 3
        over = min(source.y, target.y) - GAP
        path = f"M{x} {source.y}C{x} {over} {to_x} {over} {to_x} {target.y}"
        label_x = (x + to_x) // 2
        label_y = over + 4
    label = escape(edge.role + _bracketed(edge))
    dashes = ' stroke-dasharray="5 3"' if edge.is_topic else ""
    return (
        f'<path class="edge" d="{path}"{dashes} marker-end="url(#arrow)"/>'
        f'<text class="role" x="{label_x}" y="{label_y}" text-anchor="middle">{label}</text>'
    )


def _label(node: NodeSpec) -> str:
    name = f"{node.name}:*" if node.keyed else node.name
    copies = f", {node.sharding.copies} copies" if node.sharding and node.sharding.copies > 1 else ""
    is_counted = node.replicas is not None and (node.keyed or not node.sharding)
    return f"{name} x{node.replicas}{copies}" if is_counted else f"{name}{copies}"


def _kinds(topology: Topology) -> dict[str, str]:
    """Return the kind of each node, with the hosts on which it runs."""
    if not topology.hosts:
        return {name: node.kind for name, node in topology.nodes.items()}
    hosts: defaultdict[str, dict[str, None]] = defaultdict(dict)
    for process in topology.processes:
        for instance in process.instances:
            hosts[instance.node][process.host] = None
    return {name: f"{node.kind} on {', '.join(hosts[name])}" for name, node in topology.nodes.items()}


def _bracketed(edge: Edge) -> str:
    return f" [{edge.detail}]" if edge.detail else ""
