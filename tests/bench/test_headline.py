"""The headline table takes its rows from the named benchmarks, and judges them. The benchmarks here cost nothing."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from tests.bench import headline
from tests.bench.__main__ import EXIT_MISSED, EXIT_UNPROVED, exit_code
from tests.bench.harness import Bench, Measure, Peer, Row, Scale, missing_peers
from tests.bench.headline import Headline
from tests.bench.named import BENCHES, NamedBench
from zactor.errors import UserError

MET = Headline("store", "puts", "one: put", "slow peer", 2)
MISSED = Headline("store", "puts", "one: put", "fast peer", 2)
ALONE = Headline("store", "gets", "two: get", "absent peer", 1)

USUAL = Scale()


def always(figure: float) -> Measure:
    async def measure() -> float:
        return figure

    return measure


def table(*headlines: Headline, scale: Scale = USUAL, looks: tuple[str, ...] = ()) -> list[Row]:
    @asynccontextmanager
    async def opened(scale: Scale) -> AsyncIterator[list[Row]]:
        rows = [
            Row("one: put", "1/s", always(6), Peer("fast peer", always(4))),
            Row("one: put", "1/s", always(6), Peer("slow peer", always(3))),
            Row("one: put, and more", "1/s", always(0), Peer("slow peer", always(3))),
            Row("two: get", "1/s", always(9), Peer("absent peer", always(1), missing=True, mend="pip install it")),
        ]
        yield [row for row in rows if row.case.startswith(scale.group) and scale.wants(row.case)]

    benches = {"store": NamedBench(Bench(opened, groups=("one", "two")), 1, 1, "a store")}
    seen = iter(looks)
    return [row for _, row in asyncio.run(headline.run(headlines, scale, None, lambda: next(seen, ""), benches))]


def test_the_table_is_short_and_covers_each_system() -> None:
    systems = {"kernel", "raft", "paxos", "balancer", "files", "durable", "entities", "gateway"}

    assert len(headline.ROWS) <= 20
    assert systems == {each.bench for each in headline.ROWS} <= BENCHES.keys()


def test_each_row_is_its_case_beside_its_peer_with_its_bar() -> None:
    rows = table(MET, MISSED, ALONE)

    assert [(row.case, row.ratio(), row.met()) for row in rows] == [
        ("store: puts", 2, True),
        ("store: puts", 1.5, False),
        ("store: gets", None, None),
    ]
    assert {len(row.ours) for row in rows} == {headline.ROUNDS}


@pytest.mark.parametrize(
    ("headlines", "code"), [((MET,), 0), ((MET, ALONE), EXIT_UNPROVED), ((MET, MISSED, ALONE), EXIT_MISSED)]
)
def test_only_a_table_whose_bars_are_all_met_succeeds(headlines: tuple[Headline, ...], code: int) -> None:
    assert exit_code(table(*headlines)) == code


def test_a_missing_peer_is_named_once_with_the_line_that_installs_it() -> None:
    assert missing_peers(table(MET, ALONE, ALONE)) == "bench: absent peer does not run here: pip install it\n"


def test_a_group_is_not_judged_if_the_computer_was_busy_before_or_after_it() -> None:
    rows = table(MET, ALONE, MISSED, looks=("", "busy", "", ""))

    assert [row.busy for row in rows] == ["busy", "busy", ""]
    assert [row.met() for row in rows] == [None, None, False]


@pytest.mark.parametrize("scale", [Scale(quick=True), Scale(size_bytes=1)])
def test_another_workload_is_not_judged(scale: Scale) -> None:
    assert [row.bar for row in table(MET, scale=scale)] == [None]


def test_a_case_that_was_renamed_is_not_left_out() -> None:
    with pytest.raises(LookupError, match="`bench store` has no case 'one: old' beside slow peer"):
        table(MET._replace(case="one: old"))


def test_rows_are_chosen_by_their_names_and_a_wrong_text_lists_these() -> None:
    assert {each.bench for each in headline.chosen("raft:")} == {"raft"}
    with pytest.raises(UserError, match=r"no headline row has 'rfat' .*\n  kernel: tell in a process"):
        headline.chosen("rfat")
