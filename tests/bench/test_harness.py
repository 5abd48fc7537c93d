"""The form of every benchmark, with measures that cost nothing."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from tests.bench import busy
from tests.bench.__main__ import EXIT_FAILED, exit_code
from tests.bench.files import start
from tests.bench.harness import (
    Bench,
    Figure,
    Measure,
    Peer,
    Row,
    Scale,
    as_json,
    as_table,
    failures,
    median_us,
    p99_us,
    run,
    unmeasured,
)


def measure_of(*figures: float, said: list[str] | None = None, name: str = "") -> Measure:
    left = list(figures)

    async def measure() -> float:
        if said is not None:
            said.append(name)
        return left.pop(0)

    return measure


def measured(row: Row, rounds: int) -> Row:
    @asynccontextmanager
    async def opened(_scale: Scale) -> AsyncIterator[list[Row]]:
        yield [row]

    return asyncio.run(run(Bench(opened, rounds=rounds), Scale()))[0]


def test_who_goes_first_in_one_round_goes_second_in_the_next() -> None:
    said: list[str] = []
    peer = Peer("theirs", measure_of(1, 1, said=said, name="theirs"))

    measured(Row("case", "1/s", measure_of(1, 1, said=said, name="ours"), peer), rounds=2)

    assert said == ["ours", "theirs", "theirs", "ours"]


def test_a_ratio_above_one_is_better_for_us_whatever_the_unit() -> None:
    faster = measured(Row("rate", "1/s", measure_of(30), Peer("p", measure_of(10))), rounds=1)
    sooner = measured(Row("time", "us", measure_of(10), Peer("p", measure_of(30))), rounds=1)

    assert faster.ratio() == sooner.ratio() == 3


def test_a_ratio_is_that_of_the_medians() -> None:
    row = measured(Row("case", "1/s", measure_of(1, 50, 20), Peer("p", measure_of(10, 10, 99))), rounds=3)

    assert row.ratio() == 2


def test_a_bar_is_neither_met_nor_missed_without_the_peer() -> None:
    peer = Peer("p", measure_of(), missing=True, mend="pip install p")
    row = measured(Row("case", "1/s", measure_of(1), peer, bar=2), rounds=1)

    assert row.met() is None
    assert "unproved" in as_table([row])
    assert json.loads(as_json("bench", row))["peer"] is None


def test_a_bar_of_a_half_is_met_by_twice_the_time_of_the_peer_and_not_by_more() -> None:
    rows = [
        measured(Row("case", "us", measure_of(20), Peer("p", measure_of(10)), bar=1 / 2), rounds=1),
        measured(Row("case", "us", measure_of(21), Peer("p", measure_of(10)), bar=1 / 2), rounds=1),
    ]

    assert [row.met() for row in rows] == [True, False]


def test_large_figures_are_shown_short() -> None:
    row = measured(Row("bulk", "B/s", measure_of(2.5e9), Peer("p", measure_of(999e6)), bar=1 / 3), rounds=1)

    assert "2.5G" in as_table([row])
    assert "999M" in as_table([row])
    assert "0.33" in as_table([row])


def test_the_p99_is_what_one_in_a_hundred_spans_exceeds() -> None:
    seldom, often = [1_000] * 995 + [9_000] * 5, [1_000] * 985 + [9_000] * 15

    assert (median_us(often), p99_us(seldom), p99_us(often)) == (1, 1, 9)


def test_what_was_measured_in_another_way_stands_beside_it() -> None:
    row = Row("case", "1/s", measure_of(1, 3), variant=Peer("record: off", measure_of(200, 400)))
    other = Row("another", "1/s", measure_of(5))
    measured(row, rounds=2)
    measured(other, rounds=1)

    head, first, second = as_table([row, other]).splitlines()
    assert head.endswith("record: off")
    assert first.endswith(" 300")
    assert second.split() == ["another", "1/s", "5", "5..5"]
    assert json.loads(as_json("bench", row))["beside"] == {"record: off": 300}


def test_no_bar_is_judged_when_the_computer_was_busy_in_one_round() -> None:
    row = Row("case", "1/s", measure_of(1, 1, 1), Peer("p", measure_of(1, 1, 1)), bar=5)
    looks = ["", "2 cores are busy", ""]

    @asynccontextmanager
    async def opened(_scale: Scale) -> AsyncIterator[list[Row]]:
        yield [row]

    asyncio.run(run(Bench(opened, rounds=3), Scale(), look=lambda: looks.pop(0)))

    assert row.met() is None
    assert as_table([row]).endswith("busy")


def test_what_else_a_computer_does_is_said_with_the_programs_that_take_the_most(tmp_path: Path) -> None:
    def at(ticks: int, **programs: int) -> busy.Work:
        for pid, (name, count) in enumerate(programs.items(), 7):
            (tmp_path / f"{pid}").mkdir(exist_ok=True)
            (tmp_path / f"{pid}/stat").write_text(f"{pid} ({name} (1) x) S 1 1 1 0 -1 0 0 0 0 0 {count} 5 0 0 20\n")
        (tmp_path / "stat").write_text(f"cpu  {ticks} 0 50 99999 99 0 1 2 0 0\ncpu0 1 1 1 1\n")
        return busy.work(tmp_path)

    before, after = at(1000, a=0, b=100), at(1000 + busy.TICKS, a=busy.TICKS // 4, b=100 + busy.TICKS // 2)

    assert busy.said_of(before, before, 1) == ""
    assert busy.said_of(before, after, 10) == ""
    said = busy.said_of(before, after, 1)
    assert said.startswith("1.0 of ")
    assert said.endswith("; b (1) x (pid 8) takes 0.5; a (1) x (pid 7) takes 0.2")


def test_a_row_as_json_has_the_figures_of_each_round() -> None:
    row = measured(Row("case", "s", measure_of(2, 4), Peer("p", measure_of(6, 6))), rounds=2)

    assert json.loads(as_json("name", row)) == {
        "bench": "name",
        "case": "case",
        "ours": 3,
        "unit": "s",
        "peer": "p",
        "theirs": 6,
        "ratio": 2,
        "bar": None,
        "met": None,
        "runs": [[2, 6], [4, 6]],
        "beside": {},
        "busy": "",
        "failure": "",
        "cpu_s": [None, None],
        "syncs": [None, None],
    }


def test_what_both_sides_cost_is_in_the_table_for_a_gigabyte_or_a_thousand() -> None:
    ours, theirs = Figure(2e6, cpu=2e-9, syncs=3e-9), Figure(1e6, cpu=5e-9, syncs=None)
    row = Row("case", "B/s", measure_of(), Peer("p", measure_of()), ours=[ours], theirs=[theirs])

    assert "2 : 5" in as_table([row])
    assert "3 :" in as_table([row])
    assert '"cpu_s": [2e-09, 5e-09], "syncs": [3e-09, null]' in as_json("files", row)


def test_a_table_without_bars_has_no_column_for_them() -> None:
    row = measured(Row("case", "1/s", measure_of(3), Peer("p", measure_of(1))), rounds=1)

    assert as_table([row]).splitlines()[0].endswith("ratio")


def test_a_side_that_cannot_be_measured_has_no_figure() -> None:
    row = measured(Row("case", "1/s", unmeasured, Peer("p", measure_of(), missing=True), bar=1), rounds=2)

    assert as_table([row]).splitlines()[1].split() == ["case", "1/s", "-", "-..-", "(p)", "1.00", "unproved"]
    assert "NaN" not in as_json("name", row)


@pytest.mark.parametrize("side", ["ours", "peer", "variant"])
def test_a_row_that_fails_is_named_and_leaves_the_others_their_figures(side: str) -> None:
    measures = {name: measure_of(1) if name == side else measure_of(1, 1, 1) for name in ("ours", "peer", "variant")}
    bad = Row("bad", "1/s", measures["ours"], Peer("p", measures["peer"]), variant=Peer("v", measures["variant"]))

    @asynccontextmanager
    async def opened(_scale: Scale) -> AsyncIterator[list[Row]]:
        yield [bad, Row("good", "1/s", measure_of(1, 2, 3))]

    rows = asyncio.run(run(Bench(opened, rounds=3), Scale()))

    assert [line.split()[:3] for line in as_table(rows).splitlines()[1:]] == [["bad", "1/s", "-"], ["good", "1/s", "2"]]
    assert failures(rows) == "bench: bad has failed: IndexError: pop from empty list\n"
    assert "NaN" not in as_json("name", bad)
    assert exit_code(rows) == EXIT_FAILED


def test_a_group_that_fails_to_start_or_to_stop_loses_no_figures() -> None:
    @asynccontextmanager
    async def opened(scale: Scale) -> AsyncIterator[list[Row]]:
        if scale.group == "second":
            yield [Row("second case", "1/s", measure_of(7))]
        raise RuntimeError("no topology")

    rows = asyncio.run(run(Bench(opened, rounds=1, groups=("first", "second")), Scale()))

    assert [row.case for row in rows if row.failure] == ["start and stop of first", "start and stop of second"]
    assert rows[1].ours == [7]


@pytest.mark.parametrize("only", ["from a snapshot", "longest silence", "started"])
def test_a_row_about_many_files_makes_them_if_it_is_measured_alone(only: str, tmp_path: Path, monkeypatch) -> None:
    async def fill(*_command: str) -> float:
        raise RuntimeError("the files are being made")

    monkeypatch.setattr(start, "figure_of", fill)
    monkeypatch.setattr(start, "_up", None)
    (row,) = [row for row in start.ManyFiles(tmp_path, 10).rows() if only in row.case]

    assert measured(row, rounds=1).failure == "RuntimeError: the files are being made"
