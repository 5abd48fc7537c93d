"""The code of a workflow changes while a run waits: the manual's table row by row, and the keys of steps."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

import pytest
from crc32c import crc32c

from tests.docs.pages import DOCS
from tests.upgrades.class_changes import CHANGES, Source
from tests.upgrades.places import MODULES, Deployment, give_back, load
from zactor import GetResult, GetStatus, Refused, Secret, renamed
from zactor.durability.export import pieces_of
from zactor.durability.messages import GetCopy
from zactor.kernel.connections import link
from zactor.testing import Stage
from zactor.workflows.calls import Call, RunCalls
from zactor.workflows.history import STEP, RunCommand
from zactor.workflows.messages import RewriteRun

calls: list[tuple[str, Any, str]] = []
"""Each attempt of a step: its module, its arguments, and its key. It outlives the modules."""

failing: set[Any] = set()
"""Arguments for which a step fails."""

LIBRARY = f"""
from zactor import renamed
from {__name__} import calls, failing

def book(what=None, nights=1, idempotency_key=""):
    calls.append((__name__, what, idempotency_key))
    if str(what) in failing:
        raise ConnectionError
    return __name__
"""

APP = """
import functools, threading, time as clock, uuid
import things, elsewhere
from zactor import Refused, Workflow, new_arguments, renamed

class Plan(Message[Any]):
    dry_run: bool = False

class Go(Message[None]):
    note: str = ""

class Paid(Message[None]):
    pass

class Declined(Exception):
    pass

@dataclasses.dataclass
class Line:
    price: int
    qty: int = 1

class Gateway:
    def __init__(self, name, api_key=""):
        self.name, self.api_key, self.lock, self.last = name, api_key, threading.Lock(), ""
    def book(self):
        self.last = "booked"
        return things.book()

BY_REGION, IN_ORDER = dict(eu=Gateway(None), us=Gateway(None)), [Gateway("first")]

def bare(function):
    def wrapper(*values, **named):
        return function(*values, **named)
    return wrapper

def careful(function):
    return functools.wraps(function)(bare(function))

class Counted:
    def __init__(self, function):
        self.function = function
    def __call__(self, *values, **named):
        return self.function(*values, **named)

class Api:
    def __init__(self, name):
        self.name, self.calls = name, []
    def book(self):
        self.calls.append(1)
        return things.book()
    __call__ = book

class Spot:
    __slots__ = ("_city",)
    def __init__(self, city):
        self._city = city

hotels, flights, CITIES = Api("h"), Api("f"), ["rome"]

def quote() -> int:
    return 1990

def decline():
    raise Declined

class Trip(Workflow):
    regions: list[str] = ["eu", "us"]
    token: Secret = Secret("first-token")
    signals = ()

    async def run(self, plan: Plan):
        seen = []
        {body}
        await self.receive(Go)
        return seen
"""


class Case(NamedTuple):
    """A run passes `body` and waits. `edit` and `fix` are pairs of an old text and a new one, in any module."""

    body: str
    edit: tuple[str, ...]
    refusal: str = ""
    fix: tuple[str, ...] = ()
    result: Any = ("things",)


def edited(source: Source, pairs: tuple[str, ...]) -> Source:
    for old, new in zip(pairs[::2], pairs[1::2], strict=True):
        module, _, text = old.rpartition("::")
        assert any(text in each for each in source), text
        own = {module: getattr(source, module)} if module else source._asdict()
        source = source._replace(**{name: each.replace(text, new) for name, each in own.items()})
    return source


def source_of(body: str) -> Source:
    return Source(LIBRARY, APP.format(body=body.replace("\n", "\n        ")), LIBRARY)


def made(call: str) -> str:
    return f"seen.append(await self.step({call}))"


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


def other_result(call: str) -> Case:
    refusal = r"is stored as int, and is Decimal now: let its type be int \| Decimal"
    return Case(made(call), ("-> int", "-> Decimal"), refusal, ("-> Decimal", "-> int | Decimal"), (1990,))


def free(old: str, new: str) -> Case:
    return Case(made(old), (made(old), made(new)))


BOOK = made("things.book, 'rome'")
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
    ("A step calls another function, also one of the same name.", "`patched`"): [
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
    ("The code draws more or fewer numbers of `self.rng` between two awaits.", "`patched`"): [
        Case(
            f"self.rng.random()\n{BOOK}",
            (BOOK, f"self.rng.getrandbits(9)\n        {BOOK}"),
            "draws more",
            ("self.rng.getrandbits", PATCH + "self.rng.getrandbits"),
        ),
    ],
    (
        "A step gets other arguments, or a message other fields, also because a setting has changed.",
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
        Case(
            made("IN_ORDER[0].book"),
            ('[Gateway("first")]', '[Gateway("canary"), Gateway("first")]'),
            "another value",
            ("IN_ORDER[0].book", "new_arguments(IN_ORDER[0].book)"),
        ),
        other_arguments("things.book, Spot('rome')", "things.book, Spot('oslo')"),
        other_arguments("things.book, functools.partial(decline, 1)", "things.book, functools.partial(decline, 2)"),
        other_arguments("lambda: hotels.book()", "lambda: flights.book()"),
        other_arguments("lambda: things.book(what=1)", "lambda: things.book(nights=1)"),
        other_arguments(
            "lambda: things.book(plan.dry_run + 1)",
            "lambda: things.book(plan.dry_run - 1)",
            "another value as argument 2",
        ),
        Case(
            made("lambda: things.book(CITIES)"),
            ('["rome"]', '["oslo"]'),
            "another value",
            ("lambda: things.book(CITIES)", "new_arguments(lambda: things.book(CITIES))"),
        ),
        Case(
            made("things.book, Line(5)"),
            ("qty: int = 1", "qty: int = 2"),
            "another value",
            ("step(things.book", "step(new_arguments(things.book)"),
        ),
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
            "another value as argument 1(?s:.*)`was`",
            ("quantity: int = 1", 'quantity: int = field(was="qty", default=1)'),
        ),
    ],
    ("A step or an ask declares another type for its result.", "a union"): [
        other_result(call)
        for call in ("quote", "functools.partial(quote)", "lambda: quote()", "bare(quote)", "careful(quote)")
    ],
    ("The code does not receive a signal any more that waits in a run.", "`signals`"): [
        Case(
            f"{BOOK}\nif not plan.dry_run: await self.receive(Paid)",
            ("await self.receive(Paid)", "pass"),
            r"write `signals = \(Paid,\)`",
            ("signals = ()", "signals = (Paid,)"),
        ),
    ],
    ("Other lines and helper functions; the body, the decorators and the options of a step.", "free"): [
        Case(BOOK, (BOOK, f"async def helper():\n            {BOOK}\n        await helper()")),
        Case(BOOK, ("return __name__", "return 'other'")),
        Case(made("hotels.book"), ('Api("h")', 'Api("another address")')),
        Case(BOOK, ("things::def book", "@functools.cache\ndef book")),
        free("things.book, 'rome'", "bare(things.book), 'rome', retries=3, timeout_s=5"),
    ],
    ("An argument is given by name, or by `partial`; its class gets a field with a default.", "free"): [
        Case(
            LINE,
            (
                "    qty: int = 1\n",
                "    qty: int = 1\n" + "".join(f"    new{number}: int = 0\n" for number in range(9)),
            ),
        ),
        Case(
            LINE,
            ("    qty: int = 1\n", "    qty: int = 1\n    id: Any = dataclasses.field(default_factory=lambda: 5)\n"),
        ),
        free("things.book, 'rome', 2", "things.book, nights=2, what='rome'"),
        free("things.book, 'rome', 2", "functools.partial(things.book, 'rome'), 2"),
        free("things.book, {'a': 1, 'b': {'x', 'y'}}", "things.book, {'b': {'y', 'x'}, 'a': 1}"),
        Case(
            LINE,
            ("    qty: int = 1\n", "    tags: list[str] = dataclasses.field(default_factory=list)\n    qty: int = 1\n"),
        ),
    ],
    ("An argument is a secret, a client with new credentials, or a time that differs in each replay.", "free"): [
        Case(made("things.book, self.token, f'Bearer {self.token.reveal()}'"), ("first-token", "second-token")),
        free("things.book, Gateway('a', api_key='old')", "things.book, Gateway('a', api_key='new')"),
        free("Gateway('db://ada:old@eu').book", "Gateway('db://ada:new@eu').book"),
        free("things.book, 1, datetime(2020, 1, 1)", "things.book, 1, datetime.now()"),
        free("things.book, 1, 5", "things.book, 1, int(clock.time())"),
    ],
    ("Another time for a sleep or a timeout.", "free"): [Case(f"{BOOK}\n{SLEEP}", ("sleep(1)", "sleep(9999)"))],
}

CASES = [
    pytest.param(case, id=f"row{row}-{index}")
    for row, cases in enumerate(ROWS.values(), 1)
    for index, case in enumerate(cases)
]


class Trips:
    """The node `trips`, which is deployed again and again."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.deployment = Deployment(monkeypatch)
        calls.clear()
        failing.clear()

    @contextmanager
    def running(self, source: Source) -> Iterator[tuple[Stage, Any]]:
        app = load(source)
        with self.deployment.started({"trips": app.Trip}) as stage:
            yield stage, app

    def begin(self, source: Source, *, is_paid: bool = False) -> None:
        with self.running(source) as (stage, app):
            if is_paid:
                stage.ask("trips:1", app.Paid())
            stage.start("trips:1", app.Plan(dry_run=True))
            stage.run(0.3)

    def objection(self, source: Source) -> str:
        return self.deployment.check_of_runs("trips", load(source).Trip).objection()

    def result(self, source: Source) -> Any:
        with self.running(source) as (stage, app):
            stage.tell("trips:1", app.Start() if hasattr(app, "Start") else app.Go())
            return stage.ask("trips:1", GetResult(), 30)


@pytest.fixture
def trips(monkeypatch: pytest.MonkeyPatch) -> Trips:
    return Trips(monkeypatch)


def table_of(page: str) -> list[list[str]]:
    lines = (DOCS / page).read_text().partition("<!-- changes -->\n")[2].partition("<!-- end -->")[0].splitlines()
    return [[cell.strip() for cell in re.split(r"(?<!\\)\|", line)[1:-1]] for line in lines[2:]]


def test_each_row_of_the_manual_has_cases_with_its_verdict() -> None:
    rows = table_of("workflows.md")

    assert [change for change, _ in rows] == [change for change, _ in ROWS]
    for (_, verdict), ((_, needs), cases) in zip(rows, ROWS.items(), strict=True):
        assert verdict.startswith("free" if needs == "free" else f"needs {needs}")
        assert {bool(case.refusal) for case in cases} == {needs != "free"}


def test_each_row_on_stored_classes_is_in_the_table_of_class_changes() -> None:
    rows = table_of("values.md")

    assert {change for change, _ in rows} == {each.row for each in CHANGES.values()} - {""}
    for change, needs in rows:
        is_free = needs.startswith(("Nothing", "`note"))
        assert {not each.advice for each in CHANGES.values() if each.row == change} == {is_free}


@pytest.mark.share(2)
@pytest.mark.parametrize("case", CASES)
def test_a_change_is_free_or_is_refused_until_it_has_what_the_manual_says(trips: Trips, case: Case) -> None:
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

    assert (len(calls), len(keys())) == (2, 1)


@pytest.mark.parametrize(
    ("edit", "error"),
    [
        (("things.book", "elsewhere.book"), "did `things.book` here; the new code does `elsewhere.book`"),
        (("dry_run", "preview"), "Plan.dry_run is stored"),
    ],
)
def test_without_a_check_the_run_is_parked_and_loses_nothing(trips: Trips, edit: tuple[str, ...], error: str) -> None:
    trips.begin(source := source_of(f"{BOOK}\nseen.append(plan.dry_run)"))
    with trips.running(edited(source, edit)) as (stage, app):
        stage.ask("trips:1", app.Go())
        status = stage.ask("trips:1", GetStatus())
        assert (status.status, error in status.error) == ("parked", True)
        with pytest.raises(Refused, match=re.escape(error)):
            stage.ask("trips:1", RewriteRun())

    with trips.running(source) as (stage, _):
        give_back(stage, "trips")
        assert stage.ask("trips:1", GetResult()) == ["things", True]


def test_without_a_check_other_arguments_park_no_run(trips: Trips) -> None:
    trips.begin(source := source_of(BOOK))

    assert trips.result(edited(source, ("rome", "oslo"))) == ["things"]


@pytest.mark.parametrize(
    ("old", "new", "is_refused"),
    [
        ("-> str", "-> str", False),
        ("-> str", "-> 'str'", False),
        ("-> str", "-> int", False),
        ("-> int", "-> float", False),
        ("-> int", "", False),
        ("-> int", "-> 'Unknown'", False),
        ("-> int", "-> 'Line'", True),
        ("", "-> Line", True),
    ],
)
def test_a_result_has_to_fit_only_a_type_that_has_changed(trips: Trips, old: str, new: str, is_refused: bool) -> None:
    source = source_of(made("quote"))
    trips.begin(edited(source, ("-> int", old)))

    assert bool(trips.objection(edited(source, ("-> int", new)))) == is_refused


OFFERS = """
from typing import NotRequired, TypedDict

class Offer(TypedDict):
    KEYS

def offers() -> dict[str, list[Offer | None]]:
    return {"rome": [None, {"cents": 1990}]}

class Trip("""


@pytest.mark.parametrize(
    ("old", "new", "is_refused"),
    [
        ("cents: int", "price: int", True),
        ("cents: int", "cents: int; price: int", True),
        ("cents: NotRequired[int]", "price: NotRequired[int]", True),
        ("cents: int", "cents: NotRequired[int]; price: 'NotRequired[int]'", False),
        ("cents: int", "cents: int; better: NotRequired['Offer']", False),
        ("price: int", "price: int", False),
    ],
)
def test_a_result_needs_the_keys_of_a_changed_typed_dict(trips: Trips, old: str, new: str, is_refused: bool) -> None:
    source = edited(source_of(made("offers")), ("class Trip(", OFFERS))
    trips.begin(edited(source, ("KEYS", old)))

    objection = trips.objection(edited(source, ("KEYS", new)))

    assert "is stored without the key 'price'" in objection if is_refused else not objection


PRICES = """
class Price(Message[int]):
    pass

class Prices(Workflow):
    async def run(self, message: Price):
        await self.sleep(1)
        return 1990

async def slow_quote() -> int:
    import asyncio
    await asyncio.sleep(1)
    return 1990

class Trip("""


@pytest.mark.parametrize("status", ["running", "parked"])
@pytest.mark.parametrize("call", ["self.ask(Ref('prices:1'), Price())", "self.step(slow_quote)"])
def test_the_type_of_an_answer_and_of_a_waiting_result_is_checked(trips: Trips, call: str, status: str) -> None:
    body = f"price = {call}\nawait self.sleep(0.1)\nassert {status == 'running'}\nawait price"
    source = edited(source_of(body), ("class Trip(", PRICES))
    app = load(source)
    with trips.deployment.started({"trips": app.Trip, "prices": app.Prices}) as stage:
        stage.start("trips:1", app.Plan())
        stage.run(3)
        assert stage.status("trips:1").status == status

    assert "stored as int, and is str now" in trips.objection(edited(source, ("[int]", "[str]", "-> int", "-> str")))
    assert trips.objection(edited(source, ("[int]", "[int | str]", "-> int", "-> int | str"))) == ""


ASKS_PATCHED = "seen.append(self.patched('vat'))"


@pytest.mark.parametrize("rest", ["pass", ASKS_PATCHED])
def test_an_earlier_call_of_patched_cannot_turn_its_answer(trips: Trips, rest: str) -> None:
    trips.begin(source_of(f"{BOOK}\n{ASKS_PATCHED}"))

    assert "asks earlier, and gets False" in trips.objection(source_of(f"{ASKS_PATCHED}\n{BOOK}\n{rest}"))
    assert trips.result(source_of(f"self.patched('other')\n{BOOK}\n{ASKS_PATCHED}")) == ["things", True]


def test_patched_keeps_its_answer_when_its_first_call_goes(trips: Trips) -> None:
    trips.begin(source_of(f"self.patched('vat')\n{BOOK}\n{ASKS_PATCHED}"))

    assert trips.result(source_of(f"{BOOK}\n{ASKS_PATCHED}")) == ["things", True]


# --- keys
IN_FLIGHT = made("things.book, 'rome', retries=99")


def keys() -> list[str]:
    return list(dict.fromkeys(key for _, _, key in calls))


def copy_of(stage: Stage, address: str) -> bytes:
    return bytes(stage.ask(address, GetCopy(offset=0))[0])


def restore(stage: Stage, address: str, copy: bytes) -> None:
    for piece in pieces_of(copy):
        stage.ask(address, piece)


@pytest.mark.parametrize("is_rewritten", [False, True])
def test_a_step_in_flight_keeps_its_key_through_a_rename_and_new_arguments(trips: Trips, is_rewritten: bool) -> None:
    failing.update(("rome", "oslo"))
    trips.begin(source := source_of(IN_FLIGHT))
    final = edited(source, ("things::book", "reserve", "things.book", "things.reserve", "rome", "oslo"))
    declared = edited(
        final, ("def reserve", '@renamed(was="book")\ndef reserve', "things.reserve", "new_arguments(things.reserve)")
    )
    if is_rewritten:
        with trips.running(declared) as (stage, _):
            stage.ask("trips:1", RewriteRun())
    failing.clear()

    assert trips.result(final if is_rewritten else declared) == ["things"]
    assert (calls[0][1], calls[-1][1], len(keys())) == ("rome", "oslo", 1)


def test_a_restored_run_has_the_same_keys_for_the_same_steps_and_others_for_other_ones(trips: Trips) -> None:
    failing.add("rome")
    body = f"{IN_FLIGHT}\nnote = (await self.receive(Go)).note\n"
    body += made("elsewhere.book if note == 'fly' else things.book, note == 'late', self.wall_ns()")
    with trips.running(source_of(body)) as (stage, app):
        stage.start("trips:1", app.Plan())
        stage.run(0.1)
        copy = copy_of(stage, "trips:1")
        failing.clear()
        for note in ("", "", "fly", "late"):
            stage.ask("trips:1", app.Go(note=note))
            stage.run(12)
            restore(stage, "trips:1", copy)

    later = [key for _, what, key in calls if what != "rome"]
    assert len({key for _, what, key in calls if what == "rome"}) == 1
    assert later[0] == later[1]
    assert (len(later), len(keys())) == (4, 4)


def test_the_fast_way_gives_a_step_the_same_entry_and_key(trips: Trips, monkeypatch: pytest.MonkeyPatch) -> None:
    app = load(source_of("pass"))

    def identified() -> tuple[str, RunCommand]:
        command = RunCommand(STEP, "book", "", "")
        call = Call(app.things.book, ("rome", -2))
        return RunCalls(object.__new__(app.Trip), "trips:1", "nonce").identify(command, call, 3, None), command

    monkeypatch.setattr(app.Trip, "token", None)
    fast = identified()
    monkeypatch.setattr(RunCalls, "_fill_in_plain", lambda *_values: False)

    assert identified() == fast


def test_a_run_that_is_restored_under_another_key_shares_no_key_with_the_original(trips: Trips) -> None:
    failing.add("rome")
    with trips.running(source_of(f"{IN_FLIGHT}\n{made('things.book, 2')}")) as (stage, app):
        stage.start("trips:1", app.Plan())
        stage.run(0.1)
        restore(stage, "trips:2", copy_of(stage, "trips:1"))
        failing.clear()
        stage.run(12)

    assert len(keys()) == 4


def test_a_run_has_the_older_keys_while_an_older_process_may_lead_its_shard(
    virtual: Stage, trips: Trips, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.undo()
    monkeypatch.setattr(link, "KEY_FORMAT", 1)
    for name in MODULES:
        monkeypatch.setitem(sys.modules, name, None)
    app = load(source_of(BOOK))
    virtual.add("trips", app.Trip, shards=1, copies=3, replicas=3)
    virtual.start("trips:1", app.Plan(), timeout_s=30)
    virtual.run(1)

    assert [key[20:] for key in keys()] == [f"{crc32c(b'book'):08x}0000"]


def test_a_durable_actor_finds_the_renamed_function_of_a_step(trips: Trips) -> None:
    till = "class Till(Actor, durable=True, keyed=True):\n    @on\n    def go(self, message: Go) -> None:\n"
    till += "        self.step(things.book, 'rome', then=Paid, retries=9)\n"
    till += "    @on\n    def paid(self, message: Paid) -> None:\n        self.log.info('paid')\n"
    source = edited(source_of("pass"), ("class Trip", f"{till}class Trip"))
    failing.add("rome")
    with trips.deployment.started({"till": (app := load(source)).Till}) as stage:
        stage.ask("till:1", app.Go())
        stage.run(0.1)
    failing.clear()
    edit = ("things::def book", '@renamed(was="book")\ndef reserve', "things.book", "things.reserve")
    new = edited(source, (*edit, "Paid", "Settled", "class Declined", "Paid = Settled\nclass Declined"))
    with trips.deployment.started({"till": load(new).Till}) as stage:
        stage.run(5)
        assert (len(stage.logged("paid")), len(calls), len(keys())) == (1, 2, 1)


@pytest.mark.extra
def test_a_turn_has_room_for_all_steps_of_a_history(trips: Trips) -> None:
    name = "a_function_with_a_name_of_some_length"
    body = f"await self.gather(*(self.step(things.{name}, number, 'x', 2.5) for number in range(9_000)))"
    source = edited(source_of(body), ("things::def book", f"def {name}"))
    with trips.running(source) as (stage, app):
        assert stage.start("trips:1", app.Plan()).status == "running"


@pytest.mark.parametrize("was", ["", "two words", 5, "hotels."])
def test_renamed_refuses_what_is_no_path(was: Any) -> None:
    with pytest.raises(TypeError, match="expected the former module and name"):
        renamed(was=was)


def test_renamed_refuses_what_is_no_function() -> None:
    with pytest.raises(TypeError, match="stands above a function of yours, and got a Secret"):
        renamed(was="book")(Secret("x"))
