"""The forms of PostgreSQL, MySQL and DuckDB: each is right in SQLite, or gets an error with the fix."""

import random
import warnings
from dataclasses import dataclass
from datetime import UTC, date, datetime
from decimal import Decimal

import pydantic
import pytest

from tests.stateful.sql.records import Begin, Job, Line, Put, column, filled
from zactor import QueryWarning, UserError, field

pytestmark = pytest.mark.costly


@dataclass
class Address:
    postcode: str = field(was="zip")
    floor: int = 3


@dataclass
class Parcel:
    zip: str


class Invoice(pydantic.BaseModel):
    net: int
    to: Address | None = None

    @pydantic.computed_field
    def gross(self) -> int:
        return 2 * self.net


ROW = {
    "at": datetime(2026, 3, 1, 23, 30, tzinfo=UTC),
    "day": date(2026, 3, 1),
    "n": 5,
    "ms": 1_772_407_800_000,
    "price": Decimal("19.90"),
    "ok": True,
    "name": "a_b",
    "written": "03/01/2026",
    "absent": None,
    "tags": ["x", "y"],
    "stock": {"tea": 1, 7: 2},
    "address": Address("10115"),
    "invoice": Invoice(net=1, to=Address("10115")),
    "items": [Line(Decimal("0.10"))],
}

WARNED = {
    "no weeks": (
        "datetime('now', '-1 week')",
        "date(at, '+1 quarter')",
        "date(at, 'start of week')",
        "date(at, '7 days ago')",
        "date(at, '-' || n || ' weeks')",
        "date(at, -7)",
        "unixepoch(date(at, :week))",
    ),
    "local_time": ("date(at, 'Europe/Berlin')", "datetime(at, 'CET')", "strftime('%H', at, 'UTC+2')"),
    "write a time as": ("date(written)", "date('today')", "datetime('-7 days')", "julianday('2026-3-1')"),
    "divide milliseconds": ("date(ms)", "date(ms / 1000)", "datetime(ms, 'unixepoch')"),
    "is for numbers": ("date(at, 'unixepoch')",),
    "format comes first": ("strftime(at, '%Y')",),
    "has no %": ("strftime('%H:%i', at)", "strftime('%b', at)"),
    "no % code in its format": ("strftime('YYYY-MM', at)",),
    "leave 'utc' out": ("datetime(at, 'UTC')", "date('now', 'utc')"),
    "only its year": ("current_date - 7", "current_timestamp - at"),
    "both into date": ("day >= datetime('now', 'start of day')", "datetime(at, 'start of month') = date(at)"),
    "write all digits": ("strftime('%m', at) = '3'", "time(at) > '9:00'", "strftime('%Y-%m', at) in ('2026-3')"),
    "place of the T": ("at like '2026-03-01T%'",),
    "only the first number": ("cast(at as date)", "cast('2026-03-01' as timestamp)", "cast(at as datetime(6))"),
    "only the year": ("cast(at as integer)", "cast(day as real)"),
    "leave the cast out": ("cast(name as string)", "cast(name as uuid)", "cast(tags as json)", "cast('t' as boolean)"),
    "does not round": ("cast(price as decimal(10, 1))", "cast(n as numeric) / 2"),
    "cuts off": ("cast(price * 100 as integer)", "cast(price as signed)", "cast(items ->> '$[0].price' as int)"),
    "drops the fractions": ("price % 2",),
    "negative places": ("round(n, -1)",),
    "write ->>": (
        "address -> 'postcode' = '10115'",
        "address -> '$.floor' > 2",
        "address -> 'postcode' in ('a', 'b')",
        "address -> 'postcode' = name",
        "address -> 'postcode' like '10%'",
        "cast(address -> 'postcode' as integer)",
        "lower(address -> 'postcode')",
        "case address -> 'postcode' when '10115' then 1 end",
        "max(address -> 'floor')",
        "(select 1 from t order by n, address -> 'floor' desc)",
    ),
    "json_each": ("key in (:keys)", "key not in (:keys)", "n = :keys", "lower(key) in (:keys)", "'x' in (tags)"),
    "json_array_length": ("length(tags)",),
    "only names a column": ("tags[1]", "address['postcode']"),
    "add: escape": (r"name like 'a\_b'",),
    "without quotes": (
        "case strftime('%w', at) when 0 then 'Sunday' end",
        "case strftime('%w', at) when '1' then case n when 5 then 1 end when 0 then 2 end",
    ),
    "arithmetic into brackets": ("'Q' || n + 1", "price * 100 || '%'", "'Q' || (n + 2) / 3"),
    "join texts with": ("name + ' x'",),
    "write x is null": ("absent = null", "NULL == absent", "(select 1 from t where absent = NULL and n = 5)"),
    "write x is not null": ("name <> null", "name != NULL"),
    "write x is ?": ("absent = :none", ":none = absent"),
    "write x is not ?": ("name <> :none",),
    "test for it with is null": ("n > null", "n <= :none", "name like :none"),
    "case when x is null": ("case absent when null then 1 end",),
    "and x is not null": (
        "n not in (1, null)",
        "n not in (:none, abs(1))",
        "n not in (select value from json_each(:gaps))",
    ),
    "or x is null": ("absent in (null)", "absent in (select value from json_each(:gaps))"),
    "write or": ("n = 1 || n = 5",),
    "zip of Address is now postcode": (
        "address ->> 'zip'",
        "t.address ->> '$.zip'",
        "json_extract(invoice, '$.to.zip')",
        "invoice -> 'to' ->> :zip",
        "(invoice -> 'to') ->> 'zip'",
        "(select a ->> 'zip' from (select address as a from t))",
    ),
    "Did you mean 'price'": ("items ->> '$[0].prize'", "(select e.value ->> 'Price' from json_each(items) e)"),
    "Computed fields": ("invoice ->> 'gross'",),
    "a list has no field": ("items ->> 'price'",),
    "write a path as": ("invoice ->> '{to,floor}'", "stock ->> '$.*'", "stock ->> '/tea'"),
    "write the path as": ("stock ->> 7",),
}

REFUSED = {
    "datetime('now'": ("now()", "curdate()", "at - interval '1 day' > at", "date_sub(at, interval 7 day)"),
    "part of a time": ("date_trunc('day', at)", "extract(year from at)", "year(at)", "to_char(at, 'YYYY')"),
    "local_time": ("at at time zone 'CET'", "convert_tz(at, 'UTC', 'CET')", "local_time('CET', at)"),
    "unixepoch": ("datediff(at, day)", "from_unixtime(ms)"),
    "write a time as": ("(at > date '2026-03-01')", "(at > timestamp '2026-03-01')"),
    "no `::`": ("at::date", "(address ->> 'floor')::int"),
    "json_each": ("key = any(:keys)", "tags @> '[1]'", "(select 1 from unnest(tags))", "items ->> '$[*].price'"),
    "nested value": ("invoice #>> '{to,floor}'", "json_extract(address, 'floor')", "json_unquote(tags)"),
    "needs brackets": ("name || address ->> 'postcode'",),
    "write like": ("(name ilike 'A%')",),
    "Did you mean 'Europe/Berlin'": ("local_time(at, 'Europe/Berln')",),
}

RIGHT = {
    "date(at, '-7 days', 'start of month')": "2026-02-01",
    "date(absent)": None,
    "absent is null and absent is :none and name is not null = 1 and name is not :none": 1,
    "(:none is null or name = :none) and (:none is null or n not in (:none))": 1,
    "n not in (1, coalesce(null, 2), nullif(1, null)) and n = coalesce(:none, n) and name <> 'null'": 1,
    "n not in (select value from json_each(:gaps) where value is not null) and n not in ()": 1,
    "case when n = 5 then null else 1 end": None,
    "case strftime('%w', at) when '0' then case when 1 then 2 end end": 2,
    "case name > 'a' when 1 then case n when '5' then 3 end end": 3,
    "-n || ' days' || -n || (n + '1') || strftime('%s', at) is not null": 1,
    "date(written) is null": 1,
    "datetime(ms / 1e3, 'unixepoch')": "2026-03-01 23:30:00",
    "strftime('%m', at) = '03' and time(at) > '09:00' and strftime('%Y-%m', at) >= '2026'": 1,
    "day < current_date or day >= date('now', 'start of day')": 1,
    "cast(round(price * 100) as integer) + cast(n as bigint) + cast('1' as numeric) + n % 2": 1997,
    "cast(n as double precision) / 2": 2.5,
    "cast(day as varchar(10)) || cast(ok as boolean)": "2026-03-011",
    "address -> 'postcode' = '\"10115\"' and address -> 'floor' = '3' and tags = '[\"x\",\"y\"]'": 1,
    "invoice -> 'to' ->> 'floor' + (stock ->> '$.\"7\"') + (stock ->> 'tea')": 6,
    "coalesce(stock ->> 'coffee', tags ->> 9, absent ->> 'a')": None,
    "(select value ->> 'weight' from json_each(items))": 0.1,
    "key in (select value from json_each(:keys)) and tags != :keys and tags like '%x%'": 1,
    r"name like 'a\_b' escape '\'": 1,
    "(with date(a) as materialized (select 1) select [a] from date)": 1,
}

PARAMETERS = {"keys": [0, 1], "week": "-1 week", "zip": "zip", "none": None, "gaps": [1, None]}


@pytest.fixture
def query(virtual):
    filled(virtual, **{name: [value] for name, value in ROW.items()})

    def query(expression):
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", QueryWarning)
            return virtual.query(f"select {expression} from t", PARAMETERS)

    return query


def test_a_form_that_sqlite_takes_in_another_sense_fails_with_the_fix(query):
    found = {}
    for fix, forms in WARNED.items():
        for each in forms:
            try:
                found[each, fix] = [text for text in query(each).warnings if "NULL" in text or "never true" in text]
            except UserError as refusal:
                found[each, fix] = [str(refusal)]

    assert {each: texts for (each, fix), texts in found.items() if fix not in " ".join(texts)} == {}
    with pytest.raises(UserError, match="the result could be wrong"):
        query("cast(at as date)")


def test_a_form_that_sqlite_refuses_has_the_fix_in_its_error(query):
    found = {}
    for fix, forms in REFUSED.items():
        for each in forms:
            with pytest.raises(UserError) as refusal:
                query(each)
            found[each, fix] = str(refusal.value)

    assert {each: text for (each, fix), text in found.items() if fix not in text} == {}


def test_a_right_form_gets_no_warning(query):
    found = {each: query(each) for each in RIGHT}

    assert {each: (rows[0][0], rows.warnings) for each, rows in found.items()} == {
        each: (value, []) for each, value in RIGHT.items()
    }


@pytest.mark.parametrize("path", ["tags ->> -1", "tags ->> '1'", "stock ->> '7'", "invoice ->> 'to.floor'"])
def test_a_path_in_which_versions_of_sqlite_differ_is_right_or_fails(query, path):
    try:
        assert query(path) != [(None,)]
    except UserError as refusal:
        assert "write the path as" in str(refusal)  # noqa: PT017


def test_a_field_of_any_class_in_a_column_is_right_but_for_a_former_name(virtual):
    filled(virtual, to=[Parcel("1"), Address("2"), Parcel("3"), None])

    assert column(virtual, "select count(\"to\" ->> 'floor') from t") == [1]
    with pytest.raises(UserError, match="zip of Address is now postcode"):
        virtual.query("select \"to\" ->> 'zip' from t")


def test_the_paths_of_runs_and_of_tables_are_checked(virtual):
    filled(virtual, n=[1])
    virtual.ask("t:0", Put(values={}, lines={"tea": Line(Decimal(1))}))
    virtual.add("jobs", Job)
    virtual.start("jobs:1", Begin(value=1))

    for sql in ("select message ->> 'valeu' from jobs", "select value ->> 'prize' from t_lines"):
        with pytest.raises(UserError, match="Did you mean"):
            virtual.query(sql)


def test_local_time_follows_the_changes_of_a_zone(virtual):
    times = [datetime(2026, 3, 29, 0, 59, 59, 5, UTC), datetime(2026, 3, 29, 1, tzinfo=UTC), None, datetime.max]
    filled(virtual, at=times)

    assert column(virtual, "select local_time(at, 'Europe/Berlin') from t order by key") == [
        "2026-03-29 01:59:59.000005",
        "2026-03-29 03:00:00",
        None,
        "9999-12-31 23:59:59.999999",
    ]
    assert column(virtual, "select count(*) from t where date(local_time(at, ?)) = '2026-03-28'", ["US/Alaska"]) == [2]
    assert column(virtual, "select local_time('2026-01-01T05:30+05:30', 'UTC')") == ["2026-01-01 00:00:00"]


def test_the_checks_take_any_expression(query):
    rng = random.Random(1)
    values = [*ROW, ":keys", "'$.to'", "'zip'", "'%'", "''", "'$[#-1]'", "'a\"b'", "0", "-1", "1.5", "null"]
    forms = ["{} -> {}", "{} ->> {}", "{} = {}", "{} in ({})", "{} like {}", "({}) % {}", "cast({} as int) || {}"]
    forms += [f"{name}({{}}, {{}})" for name in ("date", "strftime", "json_extract", "max", "round", "local_time")]

    def expression(depth):
        return rng.choice(forms).format(expression(depth - 1), rng.choice(values)) if depth else rng.choice(values)

    answered = 0
    for _ in range(90):
        try:
            answered += len(query(expression(rng.randint(1, 3))))
        except UserError as error:
            assert "user-defined function" not in str(error)  # noqa: PT017

    assert answered > 20
