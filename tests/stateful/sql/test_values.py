"""Values keep their meaning in SQL."""

import json
import random
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from zoneinfo import ZoneInfo

import pydantic
import pytest

from tests.stateful.sql.records import Colour, Line, Put, column, filled
from zactor import QueryWarning, Refused, UserError
from zactor.stateful.sql.comparisons import ComparisonCheck
from zactor.stateful.sql.numbers import sort_key
from zactor.stateful.sql.statement import SqlStatement

pytestmark = pytest.mark.costly

D = Decimal
LONG = "12345678901234567890"


def shown(stage, sql, parameters=()):
    return " ".join(str(value) for row in stage.query(sql, parameters) for value in row)


def test_decimals_are_exact(virtual):
    filled(virtual, a=[D("0.10"), D("0.20"), D("19.90"), D("100.00"), D("0.1"), None], f=[0.5] * 6)
    expected = {
        "select sum(a), max(a) from t": "120.30 100.00",
        "select sum(a) = 0.3 from t where key in (0, 1)": "1",
        "select a from t where a > 9 order by a desc": "100.00 19.90",
        "select key from t where a = '19.9' or a in (100) order by 1": "2 3",
        "select count(distinct a), sum(distinct a) from t": "4 120.20",
        "select key from t group by key having sum(a) > 99": "3",
        "select count(*) from t x join t y using (a)": "7",
        "select key from t where coalesce(a, 0) < 0.1": "5",
        "select sum(a) over (order by key rows between 2 preceding and 1 preceding) from t where key in (1, 2, 3)": (
            "None 0.20 20.10"
        ),
        "select sum(sum(a)) filter (where key > '1') over w from t group by key window w as () limit 1": "120.00",
        "select total from (select sum(a) total from t)": "120.30",
        "with c(x) as (select a from t) select max(x) from c": "100.00",
        "select 0 union all select sum(a) from t": "0 120.30",
        "select a * 3, a / 8 from t where key = 2": "59.70 2.4875",
        "select sum(a) from t where 0": "None",
    }
    assert {sql: shown(virtual, sql) for sql in expected} == expected
    assert list(map(type, virtual.query("select sum(a), sum(f), count(a) from t")[0])) == [D, float, int]
    assert shown(virtual, "select key from t where a = :a", {"a": D("19.900")}) == "2"
    with pytest.raises(UserError, match="'x', which is not a number"):
        virtual.query("select sum(coalesce(a, 'x')) from t")


def test_numbers_that_share_a_float_stay_apart(virtual):
    values = [D(f"{LONG}.13"), D(f"{LONG}.12"), D("0.1"), D("0.1000000000000000000001"), D(f"-{LONG}.12")]
    filled(virtual, a=values, n=[2**64 + 1, 2**64, 2**63 - 1, 1, -(2**63) - 1], j=[{"p": each} for each in values])

    for a in ("a", "j ->> 'p'", "json_extract(j, '$.p')"):
        assert column(virtual, f"select {a} from t order by 1") == sorted(values)
        assert shown(virtual, f"select key from t where {a} > {LONG}.12 or {a} = -{LONG}.12 order by 1") == "0 4"
        assert shown(virtual, f"select count(*) from t where {a} > 0.1") == "3"
        assert shown(virtual, f"select sum({a}) from t") == f"{LONG}.3300000000000000000001"
    assert column(virtual, "select n from t where n >= ? order by n", [2**63 - 1]) == [2**63 - 1, 2**64, 2**64 + 1]
    assert repr(column(virtual, "select sum(n) from t")) == f"[{2**65}]"
    for rounding in ("a + 1", "sum(n - 1)", "sum(-a)", "total(a)", "ceil(a)", "(j ->> 'p') * 2", "sum(a) - min(a)"):
        with pytest.raises(UserError, match="would round numbers of more than 15 digits"):
            virtual.query(f"select {rounding} from t")
    with pytest.raises(UserError, match="would round"):
        virtual.query("select s + 1 from (select sum(a) s from t)")
    with pytest.warns(QueryWarning, match="more than 15 digits"):
        assert shown(virtual, "select cast(n as real) + 1, count(a) * 2, t.* from t where key = 3")[:5] == "2.0 2"
    with pytest.warns(QueryWarning, match="more than 15 digits"):
        assert shown(virtual, "select json_array(json_extract(j, '$')) from t where key = 2") == '[{"p":0.1}]'


def test_a_sum_takes_no_text_for_a_part_of_its_number(virtual):
    filled(virtual, price=["1,250", "3", 4])

    assert virtual.query("select sum(t.price) from t where key != 0")[0][0] == 7
    with pytest.raises(UserError, match="'1,250', which is not a number"):
        virtual.query("select sum(price) from t")
    for guess in ("avg(price)", "total(t.price)", "price * 2", "sum(price + 1)"):
        with pytest.raises(UserError, match="price has texts that are no numbers"):
            virtual.query(f"select {guess} from t")
    assert virtual.query("select avg(cast(price as real)) from t where key != 0")[0][0] == 3.5


def test_a_sum_of_rounded_terms_invents_no_cents(virtual):
    filled(virtual, h=[D("9999999999999.99")] * 3, small=[D("0.10"), D("0.20"), D("0.07")])

    assert shown(virtual, "select sum(h) from t") == "29999999999999.97"
    assert shown(virtual, "select sum(small * 3) from t") == "1.11"
    with pytest.raises(UserError, match="is rounded, since arithmetic has only 15 digits"):
        virtual.query("select sum(h + h) from t")


def test_a_sum_may_outgrow_its_terms(virtual):
    filled(virtual, n=[2**63 - 1, 2], a=[D("999999999999999"), D("0.001")])

    assert shown(virtual, "select sum(n) from t") == str(2**63 + 1)
    assert shown(virtual, "select sum(a), sum(a) > max(a) from t") == "999999999999999.001 1"


def test_a_number_without_a_place_is_refused(virtual):
    filled(virtual, n=[2**60, 2**60 + 1], a=[D(2**60) + D("0.5"), None])

    with pytest.raises(Refused, match="too close for SQLite to tell apart"):
        virtual.query("select n < a from t")


def test_sort_keys_have_the_order_of_their_numbers():
    rng = random.Random(1)
    numbers = [D(rng.randint(-120, 120)).scaleb(rng.randint(-3, 3)) for _ in range(2000)]

    assert sorted(numbers, key=sort_key) == sorted(numbers)
    assert len(set(map(sort_key, numbers))) == len(set(numbers))


def test_times_compare_as_moments(virtual):
    berlin = ZoneInfo("Europe/Berlin")
    times = [
        datetime(2025, 10, 26, 2, 10, tzinfo=berlin, fold=1),
        datetime(2025, 10, 26, 2, 30, tzinfo=berlin),
        datetime(2025, 10, 26, tzinfo=UTC),
        datetime(2025, 10, 26, 0, 0, 0, 5, tzinfo=UTC),
    ]
    filled(virtual, at=times, j=[[each] for each in times], day=[date(2025, 10, 26)] * 4, span=[timedelta(hours=1)] * 4)
    expected = {
        "{} = '2025-10-26T02:30+02:00'": "1",
        "{} in ('2025-10-26T01:10:00Z', '2025-10-26')": "0 2",
        "{} > '2025-10-26'": "0 1 3",
        "{} >= datetime('2025-10-27 00:30', '-1 day')": "0 1",
        "{} = :at": "0",
        "date({}) = day and day = '2025-10-26' and span = 3600": "0 1 2 3",
    }
    for at in ("at", "j ->> 0"):
        sql = "select key from t where {} order by 1"
        assert {each: shown(virtual, sql.format(each.format(at)), {"at": times[0]}) for each in expected} == expected
    assert column(virtual, "select at from t order by at") == sorted(each.astimezone(UTC) for each in times)
    assert virtual.query("select min(at), max(day) from t") == [(times[2], date(2025, 10, 26))]
    assert shown(virtual, "select y.key from t x cross join t y on x.key = y.key and y.at = '2025-10-26'") == "2"


class Invoice(pydantic.BaseModel):
    net: Decimal
    colour: Colour


def test_nested_values_are_json(virtual):
    invoice = Invoice(net=D(10), colour=Colour.RED)
    filled(virtual, line=[Line(D("1.50"))], m=[invoice], odd=[{1: {b"a"}, (1, 2): None}], c=[Colour.RED], ok=[True])
    virtual.ask("t:0", Put(values={}, lines={"tea": Line(D("0.1")), "jam": Line(D("0.2"))}))

    assert shown(virtual, "select line, c, ok from t") == '{"price":1.50,"weight":0.1,"colour":"red"} red True'
    assert json.loads(shown(virtual, "select odd from t")) == {"1": ["YQ=="], "[1,2]": None}
    assert virtual.query("select line ->> 'weight', m ->> 'net' / 4, m ->> 'colour' from t") == [(0.1, D("2.5"), "red")]
    assert column(virtual, "select sum(value ->> 'price') from t_lines") == [D("0.3")]
    assert shown(virtual, "select key from t where c in (select value from json_each(?))", [[Colour.RED]]) == "0"


def test_nan_is_null_with_a_warning(virtual):
    filled(virtual, a=[float("nan"), D("NaN"), float("inf")])

    with pytest.warns(QueryWarning, match="a of t has NaN"):
        assert [a for _, a in virtual.query("select * from t order by key")] == [None, None, float("inf")]
    with pytest.raises(UserError, match="a of t has NaN"):
        virtual.query("select sum(a) from t")


def mixed(stage):
    at = datetime(2026, 3, 2, 10, tzinfo=UTC)
    filled(stage, at=[at], n=[5], ok=[True], word=["7"], j=[{"price": D("0.10"), "zip": "12", "at": at}])


def test_a_comparison_of_two_types_fails(virtual):
    mixed(virtual)
    doubtful = {
        "wall_ns": ("at > unixepoch('now') - 60", "n > datetime('now')", "j ->> 'at' > :n", "t.n < :at"),
        "write a time as": ("at < '2026-3-1'", "at not between '2026' and '03/04/2026'", "at > strftime('%s')"),
        "only its year": ("at - at", "date('now') - 7", "(select max(at) - min(at) from t)", "(select avg(at) from t)"),
        "have no quotes": ("ok = 'true'", "n not in (1, 'OPEN')", "'A' <> n", "n is not 'A'"),
        "without quotes": ("j ->> 'price' = '0.10'", "json_extract(j, '$.zip') = 12", "key > 9", "twice > '1'"),
        "both into datetime": ("word = at",),
    }
    for hint, conditions in doubtful.items():
        for condition in conditions:
            with pytest.raises(UserError, match=hint):
                virtual.query(f"select 2 * n as twice from t where {condition}", {"n": 1, "at": date(2026, 1, 1)})


def test_a_comparison_that_means_what_it_says_gets_no_warning(virtual):
    mixed(virtual)
    for rest in (
        "where at >= '2026-03' and date(at) = '2026-03-02' and at like '2026%' and at is not null",
        "where n = '5' and word = 7 and key <> 1 and n < word and ok = true",
        "where unixepoch(at) - 1 > n and j ->> 'zip' = '12' and j ->> 'price' < 1",
        "where case when ok then n else at end = 5",
        "where exists (select 1 from (select unixepoch(at) as at from t) where at > 5)",
        "where key in (select value from json_each(:keys))",
        "join json_each(:keys) listed on t.key = listed.value",
    ):
        rows = virtual.query(f"select t.key from t {rest}", {"keys": [0, 1]})
        assert (rows, rows.warnings) == ([("0",)], []), rest
    filled(virtual, "long", a=[D(f"{LONG}.13"), D(f"{LONG}.12")])
    assert virtual.query("select a from long where key = '1'").warnings == []


def test_the_check_of_comparisons_takes_any_tokens():
    rng = random.Random(1)
    words = ["(", ")", ",", ".", "-", "<", "->>", "not", "in", "between", "as", "max", "select", "key", "a", "1", "'a'"]
    statements = [SqlStatement("select " + " ".join(rng.choices(words, k=rng.randint(1, 12)))) for _ in range(3000)]

    warned = [each for each in statements if ComparisonCheck(each, {}, ()).warnings]

    assert warned
    assert all({"<", "in", "between", "-"} & {token.text for token in each.tokens} for each in warned)
