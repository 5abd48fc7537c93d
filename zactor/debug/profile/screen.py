"""Fits a profile into a few lines for people."""

from __future__ import annotations

from collections import Counter

from zactor.debug.diagnosis.screen import fitted
from zactor.debug.profile.model import RunProfile, age_text
from zactor.values.texts.phrases import counted

LINES_MAX = 15


def profile_lines(profile: RunProfile, lines_max: int = LINES_MAX) -> list[str]:
    """Return at most `lines_max` lines. If they do not suffice, the measures with the most lines lose their last."""
    notes = [("left out  ", "; ".join(profile.left_out))] if profile.left_out else []
    seen: Counter[str] = Counter()
    ranks = []
    for line in profile.lines:
        ranks.append(seen[line.measure])
        seen[line.measure] += 1
    room = max(0, lines_max - 1 - len(notes))
    shown = sorted(sorted(range(len(ranks)), key=ranks.__getitem__)[:room])
    head = f"the last {age_text(profile.span_ns)}, beside the {age_text(profile.before_ns)} before"
    if more := len(ranks) - len(shown):
        head += f" (--json --profile has {counted(more, 'more line')})"
    rows = [
        (f"{'' if ranks[index] else profile.lines[index].measure:10}", profile.lines[index].text) for index in shown
    ]
    return fitted([("", f"{head}:"), *rows, *notes], lines_max)
