"""Tables, wrapped texts and waterfalls count the columns of a terminal, and not characters."""

from __future__ import annotations

import pytest

from tests.debug.planted import PlantedRun, Worker
from zactor.cli.common import table
from zactor.cli.output import terminal
from zactor.cli.output.waterfall import WaterfallText
from zactor.debug.request.folding import folded
from zactor.values.texts.widths import cut_to, width_of

WIDTHS = {"plain": 5, "ที่นี่ที่นั่น": 5, "नमस्ते": 4, "cafe\u0301": 4, "こんにちは": 10, "\u1112\u1161\u11ab": 2}


def test_a_character_fills_no_column_or_one_or_two():
    assert {text: width_of(text) for text in WIDTHS} == WIDTHS


@pytest.mark.parametrize("text", WIDTHS)
def test_a_cut_text_fills_its_room_and_keeps_the_marks_of_its_last_letter(text):
    found = cut_to(text * 10, 3 + 2 * WIDTHS[text])

    assert found == f"{text * 2}..."
    assert cut_to(text, WIDTHS[text]) == text


@pytest.mark.parametrize("text", WIDTHS)
def test_wrapped_lines_fit(text):
    lines = terminal.wrapped(" ".join([text] * 30), 24, "  ")

    assert max(map(width_of, lines)) <= 24
    assert " ".join(lines).split() == [text] * 30


def test_the_columns_of_tables_are_straight():
    rows = [(text, "|") for text in WIDTHS]

    for lines in (table(("TEXT", "|"), rows), list(terminal.fitted(("TEXT", "|"), rows, 80))):
        assert [width_of(line.partition("|")[0]) for line in lines] == [12] * 7


@pytest.mark.parametrize("text", WIDTHS)
@pytest.mark.parametrize("times", [1, 20])
def test_the_bars_of_a_waterfall_begin_in_one_column(tmp_path, text, times):
    run = PlantedRun(tmp_path, {"a": "p"})
    request = run.read(run.ask("a", Worker.token(text=text * times)))

    lines = list(WaterfallText(request, run.traces().contents, 100, is_whole=False).lines(folded(request), "|"))

    assert len({width_of(line.partition("|")[0]) for line in lines if "|" in line}) == 1
    assert max(map(width_of, lines)) <= 100
