"""Turns the rows of a trace into the steps of a sequence diagram, for `diagram` in a terminal. Needs numpy."""

from __future__ import annotations

from zactor.debug.request.folding import shared_answer, shared_text
from zactor.debug.request.model import BAD_FATES, Waterfall
from zactor.debug.request.sentences import note_of
from zactor.debug.run import RunFolder
from zactor.message import format_id
from zactor.view.diagram import DiagramStep, step_at, with_spans


def steps_of_request(run: RunFolder, waterfall: Waterfall) -> list[DiagramStep]:
    """Return the steps for the rows of a trace, with the fates that the trace has."""
    steps = []
    endings: list[tuple[int, DiagramStep]] = []  # by depth: at the same time, an answer follows those of its effects
    at_ns = run.first_ns
    for row in waterfall.rows:
        message = row.message
        hop = message.hop
        while endings and endings[-1][0] >= row.depth:
            steps.append(endings.pop()[1])
        if not hop.wire:
            continue
        at_ns = message.start_ns or at_ns
        end_ns = message.end_ns or at_ns
        ends = [hop.sender, hop.target]
        text = run.messages.contents.text(hop.wire + hop.mark, hop.encoded_body(), ends[::-1])
        text = f"timer {text}" if hop.is_timer else text
        text = f"{row.times:,} x {shared_text(row, text)}" if row.times > 1 else text
        sort = "lost" if message.fate == "lost" else "message"
        steps.append(step_at(run, at_ns, sort, ends, text)._replace(id=format_id(hop.id)))
        if message.answer is not None or (message.error and message.fate in ("answered", "refused")):
            answer = shared_answer(row) or note_of(message)
            endings.append((row.depth, step_at(run, end_ns, "answer", ends[::-1], answer)))
        elif note := note_of(message):
            step = step_at(run, end_ns, "note", ends[1:] * 2, note)
            endings.append((row.depth, step._replace(is_bad=message.fate in BAD_FATES)))
    return with_spans(run, steps + [step for _, step in reversed(endings)])
