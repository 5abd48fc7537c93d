"""Fits findings on a screen: the answer first, then the evidence, then the victims."""

from __future__ import annotations

import textwrap

from zactor.debug.diagnosis.findings import TroubleFinding, names_text
from zactor.values.texts.phrases import shortened
from zactor.values.texts.text import one_line

WIDTH = 100
VICTIMS_MAX = 5
EVIDENCE_MAX = 8


def wrapped(text: str, head: str = "", rows_max: int | None = 3) -> list[str]:
    """Return a text after its `head`, in a few rows."""
    indent = " " * (len(head) + 2)
    return textwrap.wrap(
        one_line(text), WIDTH, initial_indent=head, subsequent_indent=indent, max_lines=rows_max, break_on_hyphens=False
    )


def fitted(lines: list[tuple[str, str]], rows_max: int) -> list[str]:
    """Return texts after their heads. A long text gets a second row while rows are left, and else is cut."""
    rows: list[str] = []
    for index, (head, text) in enumerate(lines):
        line = head + one_line(text)
        has_room = len(rows) + len(lines) - index < rows_max
        rows += wrapped(text, head, 2) if has_room and len(line) > WIDTH else [shortened(line, WIDTH)]
    return rows


def finding_lines(findings: list[TroubleFinding], lines_max: int, trace: str) -> list[str]:
    """Describe findings. Those that do not fit get only their headlines, or are counted. `trace` is that command."""
    lines: list[str] = []
    findings = _by_host(findings)
    for index, finding in enumerate(findings):
        when = "now" if finding.until_ns is None else "recurs" if finding.recurs else "earlier"
        headline = wrapped(finding.headline, f"{when:9}")
        details = [line for text in _details(finding, trace) for line in wrapped(text, " " * 11)]
        free = lines_max - len(lines) - len(headline) - 1
        if index and free < 0:
            return [*lines, f"and {len(findings) - index} more, which --json lists"]
        lines += headline
        if not index or len(details) + min(3, len(findings) - index - 1) <= free:
            lines += details
    return lines


def labelled_lines(sections: dict[str, list[str]], lines_max: int) -> list[str]:
    """Return the lines of some sections, each after its label. The longest sections are cut, but none to nothing."""
    each_max = max(map(len, sections.values()), default=0)
    while each_max > 1 and sum(min(len(texts), each_max) for texts in sections.values()) > lines_max:
        each_max -= 1
    lines = []
    for label, texts in sections.items():
        for index, text in enumerate(texts[:each_max]):
            more = f" (and {len(texts) - each_max} more)" if index == each_max - 1 < len(texts) - 1 else ""
            head = f"{'' if index else label:11}"
            lines.append((head, shortened(one_line(text), WIDTH - len(head + more)) + more if more else text))
    return fitted(lines, lines_max)


def _by_host(findings: list[TroubleFinding]) -> list[TroubleFinding]:
    """Join the findings on silent processes of one host."""
    groups: dict[object, list[TroubleFinding]] = {}
    for finding in findings:
        groups.setdefault(finding.host or finding, []).append(finding)
    return [_joined(group) if group[1:] else group[0] for group in groups.values()]


def _joined(silent: list[TroubleFinding]) -> TroubleFinding:
    nodes = [node for each in silent for node in each.nodes]
    headline = f"{len(silent)} processes on host {silent[0].host} do not answer: those of {names_text(nodes)}"
    victims = {victim: text for each in silent for victim, text in each.victims.items() if victim not in nodes}
    return TroubleFinding("silent", nodes, headline, silent[0].evidence, victims=victims)


def _details(finding: TroubleFinding, trace: str) -> list[str]:
    alike: dict[str, list[str]] = {}
    for victim, text in finding.victims.items():
        alike.setdefault(text, []).append(victim)
    groups = list(alike.items())
    lines = finding.evidence[:EVIDENCE_MAX]
    lines += [f"affects {names_text(sorted(victims))}: {text}" for text, victims in groups[:VICTIMS_MAX]]
    if rest := [victim for _, victims in groups[VICTIMS_MAX:] for victim in victims]:
        lines.append(f"also affects {names_text(rest)}")
    if finding.message_id:
        lines.append(f"see: {trace.replace('{}', finding.message_id, 1)}")
    return lines
