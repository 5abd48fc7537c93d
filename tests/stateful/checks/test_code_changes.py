"""The code of a workflow changes while a run waits: the manual's table row by row."""

from __future__ import annotations

import re
from typing import Any, NamedTuple

import pytest

from tests.docs.pages import page_of
from tests.stateful.checks.class_changes import CHANGES
from tests.stateful.checks.places import give_back
from tests.stateful.checks.trips import BOOK, Trips, calls, edited, keys, made, source_of
from zactor import GetResult, GetStatus, Refused
from zactor.stateful.workflows.messages import RewriteRun

pytestmark = pytest.mark.costly


class Case(NamedTuple):
    """A run passes `body` and waits. `edit` and `fix` are pairs of an old text and a new one, in any module."""

    body: str
    edit: tuple[str, ...]
    refusal: str = ""
    fix: tuple[str, ...] = ()
    result: Any = ("things",)


def swapped(wrap: str) -> Case:
    """Two steps of one name change places."""
    first, second = made(wrap.format("things.book")), made(wrap.format("elsewhere.book"))
    new = f"{second}; {first}"
    patched = f'if self.patched("order"): {new}\n        else: {first}; {second}'
    refusal = r"did `things\.book` here; the new code does `elsewhere\.book` \(generated\.py:\d+\); the old line was"
    return Case(f"{first}; {second}", (f"{first}; {second}", new), refusal, (new, patched), ("things", "elsewhere"))


def other_arguments(old: str, new: str, what: str = "another value as argument 1") -> Case:
    refusal = rf"did `\S+` here; the new code gives it {what} \(generated\.py:\d+\); the old line was generated"
    function, comma, rest = new.partition(", ")
    return Case(
        made(old), (made(old), made(new)), refusal, (made(new), made(f"new_arguments({function}){comma}{rest}"))
    )


def other_global(call: str, old: str, new: str) -> Case:
    function, comma, rest = call.partition(", ")
    return Case(made(call), (old, new), "another value", (made(call), made(f"new_arguments({function}){comma}{rest}")))


def other_result(call: str) -> Case:
    refusal = r"is stored as int, and is Decimal now: let its type be int \| Decimal"
    return Case(made(call), ("-> int", "-> Decimal"), refusal, ("-> Decimal", "-> int | Decimal"), (1990,))


def new_fields(before: str = "", after: str = "") -> Case:
    return Case(LINE, ("    qty: int = 1\n", f"{before}    qty: int = 1\n{after}"))


def free(old: str, new: str) -> Case:
    return Case(made(old), (made(old), made(new)))


PATCH = 'if self.patched("new"): '
LOOP = "for region in self.regions[:1]:\n    " + made("things.book, region")
TELL = "self.tell(Ref('sink'), Go(note='a'))"
CAUGHT = "try:\n    await self.step(decline)\nexcept Declined:\n    seen.append('things')"
LINE = made("things.book, Line(100, qty=7)")
SLEEP = "await self.first(self.sleep(1), self.receive(Paid))"

ROWS = {
    ("A step, ask, tell, sleep or `receive` is added, removed or moved; or it has another target.", "`patched`"): [
        Case(BOOK, (BOOK, f"{TELL}\n        {BOOK}"), "does `tell Go`", (TELL, PATCH + TELL)),
        Case(
            f"{TELL}\n{BOOK}",
            (TELL, "pass"),
            "did `tell Go`",
            ("pass\n        seen", f'if not self.patched("new"): {TELL}\n        seen'),
        ),
        Case(
            f"{TELL}\n{BOOK}",
            ("'sink'", "'other'"),
            "sends it elsewhere",
            ("'other'", "'other' if self.patched('new') else 'sink'"),
        ),
    ],
    ("A step calls a different function, even if its name is the same.", "`patched`"): [
        swapped(wrap)
        for wrap in (
            "{}",
            "functools.partial({}, 1)",
            "lambda: {}(1)",
            "bare({})",
            "careful({})",
            "Counted({})",
            "bare(functools.partial(careful({})))",
        )
    ],
    ("The code takes more or fewer random numbers from `self.rng` between two awaits.", "`patched`"): [
        Case(
            f"self.rng.random()\n{BOOK}",
            (BOOK, f"self.rng.getrandbits(9)\n        {BOOK}"),
            "draws more",
            ("self.rng.getrandbits", PATCH + "self.rng.getrandbits"),
        ),
    ],
    (
        "The arguments of a step or the values in a message change, even if only through a setting.",
        "[`new_arguments`]",
    ): [
        other_arguments("things.book, 'rome'", "things.book, 'oslo'"),
        other_arguments("things.book, 'rome'", "things.book, 'rome', 2", "other arguments"),
        other_arguments("things.book, 1, nights=2", "things.book, nights=1, what=2"),
        other_arguments("things.book, {'a': [Line(1)]}", "things.book, {'a': [Line(2)]}"),
        other_arguments("things.book, Line(1, 2)", "things.book, Line(2, 1)"),
        other_arguments("things.book, 1, uuid.uuid4()", "things.book, 2, uuid.uuid4()"),
        other_arguments("hotels.book", "flights.book"),
        other_arguments("hotels", "flights"),
        other_arguments("things.book, hotels", "things.book, flights"),
        other_arguments("Api('a').book", "Api('b').book"),
        other_arguments("Gateway('eu').book", "Gateway('us').book"),
        other_arguments("BY_REGION['eu'].book", "BY_REGION['us'].book"),
        other_arguments("things.book, BY_REGION['eu']", "things.book, BY_REGION['us']"),
        other_global("IN_ORDER[0].book", '[Gateway("first")]', '[Gateway("canary"), Gateway("first")]'),
        other_arguments("things.book, Spot('rome')", "things.book, Spot('oslo')"),
        other_arguments("things.book, functools.partial(decline, 1)", "things.book, functools.partial(decline, 2)"),
        other_arguments("lambda: hotels.book()", "lambda: flights.book()"),
        other_arguments("lambda: things.book(what=1)", "lambda: things.book(nights=1)"),
        other_arguments(
            "lambda: things.book(plan.dry_run + 1)",
            "lambda: things.book(plan.dry_run - 1)",
            "another value as argument 2",
        ),
        other_global("lambda: things.book(CITIES)", '["rome"]', '["oslo"]'),
        other_global("things.book, Line(5)", "qty: int = 1", "qty: int = 2"),
        other_arguments("lambda: things.book('rome')", "lambda: things.book('oslo')"),
        other_arguments("lambda: things.book(plan.dry_run)", "lambda: things.book(seen)"),
        Case(
            LOOP,
            ('["eu", "us"]', '["canary", "eu", "us"]'),
            r"new_arguments\(book\)",
            ("step(things.book", "step(new_arguments(things.book)"),
        ),
        Case(
            f"{TELL}\n{BOOK}",
            ("note='a'", "note='b'"),
            r"other fields(?s:.*)new_arguments\(Go",
            ("Go(note='b')", "new_arguments(Go(note='b'))"),
        ),
    ],
    ("The function of a step gets another name, or moves to another module.", "[`renamed`]"): [
        Case(
            BOOK,
            ("things::book", "reserve", "things.book", "things.reserve"),
            'write @renamed\\(was="things.book"\\)',
            ("def reserve", '@renamed(was="things.book")\ndef reserve'),
        ),
        Case(
            BOOK,
            ("things::def book", "def gone", "things.book", "elsewhere.book"),
            'write @renamed\\(was="things.book"\\)',
            ("elsewhere::def book", '@renamed(was="things.book")\ndef book'),
        ),
        Case(
            made("lambda: things.book(1)"),
            ("things::book", "reserve", "things.book", "things.reserve"),
            "@renamed",
            ("def reserve", '@renamed(was="book")\ndef reserve'),
        ),
    ],
    ("The class of a message, a result or an exception gets another name.", "the old name beside it"): [
        Case(BOOK, ("Go", "Start"), "keep the old one beside it: Go = Start", ("class Paid", "Go = Start\nclass Paid")),
        Case(
            CAUGHT,
            ("Declined", "Rejected"),
            "as in Declined = NewName",
            ("def decline", "Declined = Rejected\ndef decline"),
        ),
        Case(LINE, ("Line", "Item"), "another value as argument 1", ("class Gateway", "Line = Item\nclass Gateway")),
    ],
    ("A field of a message, a result or an argument gets another name.", "`was`"): [
        Case(
            f"assert plan.dry_run\n{BOOK}",
            ("dry_run", "preview"),
            r'preview = field\(was="dry_run", default=False\)',
            ("bool = False", 'bool = field(was="dry_run", default=False)'),
        ),
        Case(
            LINE,
            ("qty", "quantity"),
            "another value as argument 1(?s:.*)`was=`",
            ("quantity: int = 1", 'quantity: int = field(was="qty", default=1)'),
        ),
    ],
    ("A step or an ask declares another type for its result.", "a union"): [
        other_result(call)
        for call in ("quote", "functools.partial(quote)", "lambda: quote()", "bare(quote)", "careful(quote)")
    ],
    ("A signal is waiting in a run, and the new code has no `receive` for it.", "`signals`"): [
        Case(
            f"{BOOK}\nif not plan.dry_run: await self.receive(Paid)",
            ("await self.receive(Paid)", "pass"),
            r"write `signals = \(Paid,\)`",
            ("signals = ()", "signals = (Paid,)"),
        ),
    ],
    ("You change other lines, helper functions, or a step's body, decorators or options.", "free"): [
        Case(BOOK, (BOOK, f"async def helper():\n            {BOOK}\n        await helper()")),
        Case(BOOK, ("return __name__", "return 'other'")),
        Case(made("hotels.book"), ('Api("h")', 'Api("another address")')),
        Case(BOOK, ("things::def book", "@functools.cache\ndef book")),
        free("things.book, 'rome'", "bare(things.book), 'rome', retries=3, timeout_s=5"),
    ],
    ("An argument is now passed by name or by `partial`, or its class gets a field with a default.", "free"): [
        new_fields(after="".join(f"    new{number}: int = 0\n" for number in range(9))),
        new_fields(after="    id: Any = dataclasses.field(default_factory=lambda: 5)\n"),
        free("things.book, 'rome', 2", "things.book, nights=2, what='rome'"),
        free("things.book, 'rome', 2", "functools.partial(things.book, 'rome'), 2"),
        free("things.book, {'a': 1, 'b': {'x', 'y'}}", "things.book, {'b': {'y', 'x'}, 'a': 1}"),
        new_fields(before="    tags: list[str] = dataclasses.field(default_factory=list)\n"),
    ],
    ("An argument is a secret, a client with new credentials, or a time that differs in each replay.", "free"): [
        Case(made("things.book, self.token, f'Bearer {self.token.reveal()}'"), ("first-token", "second-token")),
        free("things.book, Gateway('a', api_key='old')", "things.book, Gateway('a', api_key='new')"),
        free("Gateway('db://ada:old@eu').book", "Gateway('db://ada:new@eu').book"),
        free("things.book, 1, datetime(2020, 1, 1)", "things.book, 1, datetime.now()"),
        free("things.book, 1, 5", "things.book, 1, int(clock.time())"),
    ],
    ("The duration of a sleep or a timeout changes.", "free"): [Case(f"{BOOK}\n{SLEEP}", ("sleep(1)", "sleep(9999)"))],
}

CASES = [
    pytest.param(case, id=f"row{row}-{index}")
    for row, cases in enumerate(ROWS.values(), 1)
    for index, case in enumerate(cases)
]


def table_of(page: str) -> list[list[str]]:
    lines = page_of(page).read_text().partition("<!-- changes -->\n")[2].partition("<!-- end -->")[0].splitlines()
    return [[cell.strip() for cell in re.split(r"(?<!\\)\|", line)[1:-1]] for line in lines[2:]]


def test_each_row_of_the_manual_has_cases_with_its_verdict() -> None:
    rows = table_of("workflows")

    assert [change for change, _ in rows] == [change for change, _ in ROWS]
    for (_, verdict), ((_, needs), cases) in zip(rows, ROWS.items(), strict=True):
        assert verdict.startswith("free" if needs == "free" else f"needs {needs}")
        assert {bool(case.refusal) for case in cases} == {needs != "free"}


def test_each_row_on_stored_classes_is_in_the_table_of_class_changes() -> None:
    rows = table_of("stored-values")

    assert {change for change, _ in rows} == {each.row for each in CHANGES.values()} - {""}
    for change, needs in rows:
        is_free = needs.startswith(("Nothing", "`note"))
        assert {not each.advice for each in CHANGES.values() if each.row == change} == {is_free}


@pytest.mark.parametrize("case", CASES)
def test_a_change_is_free_or_is_refused_until_it_has_what_the_manual_says(trips: Trips, case: Case) -> None:
    trips.deployment.failures["trips"] = "Declined"
    source = source_of(case.body)
    trips.begin(source, is_paid="not plan.dry_run" in case.body)
    before = list(calls)
    assert trips.objection(source) == ""

    source = edited(source, case.edit)
    objection = trips.objection(source)
    assert re.search(case.refusal, objection) if case.refusal else not objection, objection
    source = edited(source, case.fix)

    assert trips.objection(source) == ""
    assert trips.result(source) == list(case.result)
    assert calls == before


@pytest.mark.parametrize(
    "case",
    [
        each
        for (_, needs), cases in ROWS.items()
        for each in cases[::3]
        if needs not in ("free", "`patched`", "`signals`", "a union")
    ],
)
def test_after_a_run_is_rewritten_the_old_names_can_go(trips: Trips, case: Case) -> None:
    trips.begin(source := source_of(case.body))
    final = edited(source, case.edit)
    with trips.running(edited(final, case.fix)) as (stage, _):
        assert [stage.ask("trips:1", RewriteRun()) for _ in range(2)] == [True, False]

    assert trips.objection(final) == ""
    assert trips.objection(source) != "" or "dry_run" in case.edit
    assert trips.result(final) == list(case.result)


def test_the_refusal_counts_the_runs_that_still_need_an_old_name(trips: Trips) -> None:
    source = source_of(BOOK)
    with trips.running(source) as (stage, app):
        for key in range(5):
            stage.start(f"trips:{key}", app.Plan(dry_run=True))
    final = edited(source, ("dry_run", "preview"))
    with trips.running(edited(final, ("bool = False", 'bool = field(was="dry_run", default=False)'))) as (stage, _):
        stage.ask("trips:1", GetStatus())

    assert re.match(r"4 runs of trips stored(?s:.*)`zactor state upgrade trips`", trips.objection(final))


def test_the_code_before_a_rename_reads_a_run_that_the_new_code_has_written(trips: Trips) -> None:
    trips.begin(source := source_of("seen.append(plan.dry_run)"))
    new = edited(source, ("dry_run", "preview", "bool = False", 'bool = field(was="dry_run", default=False)'))
    with trips.running(new) as (stage, _):
        assert stage.ask("trips:1", RewriteRun())

    assert trips.result(source) == [True]


def test_a_new_field_gets_the_value_of_its_factory_once(trips: Trips) -> None:
    trips.begin(source_of("pass"))
    field = "dry_run: bool = False\n    ticket: UUID = msgspec.field(default_factory=uuid.uuid4)"
    new = edited(source_of("things.calls.append((0, 0, plan.ticket))"), ("dry_run: bool = False", field))
    for _ in range(2):
        with trips.running(new) as (stage, _):
            stage.ask("trips:1", RewriteRun())

    assert (len(calls), len(keys())) == (4, 1), "each rewrite compares first"


@pytest.mark.parametrize(
    ("edit", "error"),
    [
        (("things.book", "elsewhere.book"), "did `things.book` here; the new code does `elsewhere.book`"),
        (("dry_run", "preview"), "Plan.dry_run is stored"),
        (("book, 'rome'", "book, 'oslo'"), "gives it another value as argument 1"),
    ],
)
def test_without_a_check_the_run_is_parked_and_loses_nothing(trips: Trips, edit: tuple[str, ...], error: str) -> None:
    trips.begin(source := source_of(f"{BOOK}\nseen.append(plan.dry_run)"))
    with trips.running(edited(source, edit)) as (stage, app):
        stage.allow_failures("the new code", "trips")
        stage.ask("trips:1", app.Go())
        status = stage.ask("trips:1", GetStatus())
        assert (status.status, error in status.error) == ("parked", True)
        with pytest.raises(Refused, match=re.escape(error)):
            stage.ask("trips:1", RewriteRun())

    with trips.running(source) as (stage, _):
        give_back(stage, "trips")
        assert stage.ask("trips:1", GetResult()) == ["things", True]


@pytest.mark.parametrize("value", ["clock.time()", "int(clock.time())", "uuid.uuid4()"])
def test_an_argument_that_differs_in_each_replay_parks_no_run(trips: Trips, value: str) -> None:
    trips.begin(source := source_of(made(f"things.book, {value}")))

    assert trips.result(source) == ["things"]


ASKS_PATCHED = "seen.append(self.patched('vat'))"


@pytest.mark.parametrize("rest", ["pass", ASKS_PATCHED])
def test_an_earlier_call_of_patched_cannot_turn_its_answer(trips: Trips, rest: str) -> None:
    trips.begin(source_of(f"{BOOK}\n{ASKS_PATCHED}"))

    assert "asks earlier, and gets False" in trips.objection(source_of(f"{ASKS_PATCHED}\n{BOOK}\n{rest}"))
    assert trips.result(source_of(f"self.patched('other')\n{BOOK}\n{ASKS_PATCHED}")) == ["things", True]


def test_patched_keeps_its_answer_when_its_first_call_goes(trips: Trips) -> None:
    trips.begin(source_of(f"self.patched('vat')\n{BOOK}\n{ASKS_PATCHED}"))

    assert trips.result(source_of(f"{BOOK}\n{ASKS_PATCHED}")) == ["things", True]
