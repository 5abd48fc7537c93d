"""Draws sequence diagrams of a run's messages, as text, Mermaid or SVG."""

from __future__ import annotations

import html
import re
from collections.abc import Callable, Iterator

from zactor.debug.display.diagram_steps import DiagramStep
from zactor.values.texts.phrases import shortened
from zactor.values.texts.widths import padded_to, width_of

LABEL_LENGTH_MIN = 24

GAP_MIN = 2
"""The least distance of two lifelines in a text, which leaves room for the tip of an arrow."""


def _heads(actors: dict[str, int], gap: int) -> list[str]:
    """Return the names above their lifelines. A name that would touch its neighbour goes to a further line."""
    lines: list[str] = []
    for name, index in actors.items():
        free = next((place for place, line in enumerate(lines) if width_of(line) < gap * index), len(lines))
        if free == len(lines):
            lines.append("")
        lines[free] = padded_to(lines[free], gap * index) + name
    return lines


def as_text(steps: list[DiagramStep], columns: int | None = None) -> Iterator[str]:
    """Yield a diagram as plain text: the actors, then a line with time, arrow and label for each step.

    To fit into `columns`, the lifelines move closer and the labels are cut. Too many lifelines give way to names.
    """
    actors = _actors(steps)
    gap = max(6, *(len(name) + 2 for name in actors))
    margin = max(len(step.clock) for step in steps)
    if columns is not None:
        room = columns - margin - 5
        labels = min(max(len(step.text) + len(step.id) + 2 for step in steps), room * 3 // 5)
        gap = min(gap, max(GAP_MIN, (room - labels) // max(1, len(actors) - 1)))
        if room - gap * (len(actors) - 1) < LABEL_LENGTH_MIN:
            for step in steps:
                yield _labelled(f"{step.clock:>{margin}}  {step.sender} -> {step.target}", step, columns)
            return
    yield from ((" " * (margin + 2) + line)[:columns] for line in _heads(actors, gap))
    for step in steps:
        line = list((" " * (gap - 1)).join("|" * len(actors)))
        start = gap * actors[step.sender]
        end = gap * actors[step.target]
        low, high = sorted((start, end))
        if step.sort == "note":
            line[end] = "!" if step.is_bad else "*"
        elif start == end:
            line[end] = "o"
        else:
            line[low + 1 : high] = ("." if step.sort == "answer" else "-") * (high - low - 1)
            at, tip = (end + 1, "<") if end < start else (end - 1, ">")
            line[at] = "x" if step.sort == "lost" else tip
        yield _labelled(f"{step.clock:>{margin}}  {''.join(line)}", step, columns)


def _labelled(drawing: str, step: DiagramStep, columns: int | None) -> str:
    """Return a step's line. Its id is left out where the name of the message would not fit beside it."""
    start = f"{drawing}  {step.text}"
    end = step.id and f"  {step.id}"
    if columns is None:
        return (start + end).rstrip()
    if len(drawing) + len(step.text.partition("(")[0]) + len(end) + 6 > columns:
        end = ""
    return (shortened(start, columns - len(end)) + end).rstrip()


def as_mermaid(steps: list[DiagramStep]) -> Iterator[str]:
    """Yield the lines of a Mermaid `sequenceDiagram`. Characters that Mermaid could interpret are escaped."""

    def quoted(text: str) -> str:
        return re.sub(r"[^\w ()=,./-]", lambda found: f"#{ord(found[0])};", text)

    actors = _actors(steps)
    yield "sequenceDiagram"
    yield from (f"    participant n{index} as {quoted(name)}" for name, index in actors.items())
    for step in steps:
        arrow = {"message": "->>", "answer": "-->>", "lost": "-x"}.get(step.sort)
        start = "Note over " if arrow is None else f"n{actors[step.sender]}{arrow}"
        yield f"    {start}n{actors[step.target]}: {quoted(step.text)}"


_STYLE = """svg{--back:#fff;--ink:#1c2330;--soft:#5b6678;--box:#eef1f6;--line:#2f62d9;--bad:#c62839}
@media(prefers-color-scheme:dark){svg{--back:#151a23;--ink:#e4e9f2;--soft:#98a4b8;--box:#252d3b;--line:#7aa5ff;
--bad:#ff7d88}}
text{fill:var(--ink,#1c2330);unicode-bidi:isolate;white-space:pre}.clock{fill:var(--soft,#5b6678)}
rect{fill:var(--box,#eef1f6)}.back{fill:var(--back,#fff)}.life{stroke:var(--box,#eef1f6);stroke-width:2}
path{fill:none;stroke:var(--line,#2f62d9);stroke-width:1.4}.answer .way{stroke-dasharray:4 3}
.bad path{stroke:var(--bad,#c62839)}.bad .label{fill:var(--bad,#c62839)}"""


def as_svg(steps: list[DiagramStep]) -> Iterator[str]:
    """Yield the pieces of a self-contained SVG diagram, which follows the reader's light or dark theme."""
    actors = _actors(steps)
    pitch = 32
    gap = max(180, *(_width(name) + 40 for name in actors))
    places = {name: 130 + gap // 2 + gap * index for name, index in actors.items()}
    ends = (min(places[step.sender], places[step.target]) + _width(step.text) + 50 for step in steps)
    width = max(130 + gap * len(actors), *ends)
    height = 70 + pitch * len(steps)
    size = f'width="{width}" height="{height}"'
    yield f'<svg xmlns="http://www.w3.org/2000/svg" {size} viewBox="0 0 {width} {height}" font-family="monospace"'
    yield f' font-size="12"><title>Sequence diagram</title><style>{_STYLE}</style><rect class="back" {size}/>'
    for name, x in places.items():
        yield f'<path class="life" d="M{x} 40V{height}"/><rect x="{x - gap // 2 + 12}" y="12" width="{gap - 24}"'
        yield f' height="28" rx="6"/><text x="{x}" y="30" text-anchor="middle">{html.escape(name)}</text>'
    for index, step in enumerate(steps):
        classes = f"{step.sort} bad" if step.is_bad else step.sort
        yield f'<g class="{classes}" transform="translate(0 {76 + pitch * index})">'
        yield f'<title>{step.id}</title><text class="clock" x="12" y="4">{step.clock}</text>'
        yield f"{_shape(step, places[step.sender], places[step.target])}{html.escape(step.text)}</text></g>"
    yield "</svg>"


def _shape(step: DiagramStep, start: int, end: int) -> str:
    """Return the arrow or box of a step, and the opening tag of its label."""
    if step.sort == "note":
        box = f'<rect x="{end - 12}" y="-13" width="{_width(step.text) + 20}" height="24" rx="5"/>'
        return f'{box}<text class="label" x="{end - 2}" y="3">'
    back = -7 if end > start else 7
    way = f"M{start} -12h20v12h-20" if start == end else f"M{start} 0H{end}"
    tip = f"M{end - 5} -5l10 10m0 -10l-10 10" if step.sort == "lost" else f"M{end + back} -4L{end} 0l{back} 4"
    x = min(start, end) + (28 if start == end else 12)
    return f'<path class="way" d="{way}"/><path d="{tip}"/><text class="label" x="{x}" y="-6">'


def _actors(steps: list[DiagramStep]) -> dict[str, int]:
    names = dict.fromkeys(name for step in steps for name in (step.sender, step.target))
    return {name: index for index, name in enumerate(names)}


def _width(text: str) -> int:
    # A monospace character has about 7.3 pixels at the font size 12 of `as_svg`.
    return round(7.3 * width_of(text))


FORMATS: dict[str, Callable[[list[DiagramStep]], Iterator[str]]] = {
    "text": as_text,
    "mermaid": as_mermaid,
    "svg": as_svg,
}
