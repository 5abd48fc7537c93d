"""The tables of a query, what it reads for them, and what bad statements get."""

import random
import sqlite3
from contextlib import closing

import pydantic
import pytest

from tests.stateful.sql.records import Begin, Go, Job, Put, Record, Single, column, filled
from zactor import Actor, AskTimeout, Failure, QueryWarning, Refused, Secret, Table, TooLarge, UserError, Workflow, on
from zactor.errors import Corrupt
from zactor.stateful.entities.messages import CountShard
from zactor.stateful.entities.rows import head_of
from zactor.stateful.entities.store import DamagedRows
from zactor.stateful.sql import engine, scanning
from zactor.stateful.sql.scans import pages
from zactor.stateful.sql.statement import SqlStatement, tokens_of
from zactor.values.secrets.secret import has_secret

ENDLESS = "with recursive c(n) as (select 1 union all select n + 1 from c) "


@pytest.fixture
def wire(monkeypatch):
    """The pages as they arrive at the client."""
    arrived = []
    read = scanning.read_page
    monkeypatch.setattr(scanning, "read_page", lambda content: arrived.append(bytes(content)) or read(content))
    return arrived


@pytest.mark.parametrize(
    ("kind", "keys", "key"), [(Single, {}, ""), (Single, {"copies": 3}, ""), (Record, {}, "a'\0b")]
)
def test_each_shape_of_a_durable_node_is_a_table(virtual, monkeypatch, kind, keys, key):
    monkeypatch.setattr(pages, "PIECE_SIZE", 3000)
    virtual.add("t", kind, **keys)
    virtual.ask(f"t:{key}" if key else "t", Put(values={"n": 7}, lines={each: 2 * each for each in range(1200)}))

    rows = virtual.query("select * from t")
    assert (rows.columns, rows) == (["key", "n"], [(key, 7)])
    sql = "select key, n, count(distinct row_key), sum(value) from t join T_Lines using (key)"
    assert virtual.query(sql) == [(key, 7, 1200, 1200 * 1199)]


class Counter(Actor, durable=True, keyed=True):
    left: int = 3
    url: str = "https://user:password@example.org"
    headers: dict[str, str] = {}  # noqa: RUF012
    level = "new"

    def on_start(self):
        self.shelves = {"top": Table({"tea": 1})}
        self.seen = Table[str, int]()

    @on
    def put(self, message: Put) -> None:
        self.seen["x"] = 1
        if message.values:
            self.left -= 1
            self.level = "used"


def test_the_code_gives_columns_and_the_values_that_are_not_stored(virtual):
    virtual.add("t", Counter, left=5, headers={"token": "x"}, shards=1)
    assert virtual.query("select * from t").columns == ["key", "shelves", "left", "level"]
    assert virtual.query("select * from t_seen") == []

    virtual.ask("t:a", Put(values={}))
    virtual.ask("t:b", Put(values={"x": 1}))
    assert virtual.query("select * from t") == [
        ("a", '{"top":{"tea":1}}', 5, "new"),
        ("b", '{"top":{"tea":1}}', 4, "used"),
    ]


def test_a_workflow_has_a_row_for_each_run(virtual):
    virtual.add("jobs", Job, shards=1)
    for key in ("bad", "good", "slow"):
        virtual.tell(f"jobs:{key}", Begin(value=key))
    virtual.run(5)
    for key in ("bad", "early", "good"):
        virtual.tell(f"jobs:{key}", Go())
    virtual.run(1)

    sql = "select key, status, line, waits_for, message ->> 'value', result, error, ended > started from jobs"
    assert virtual.query(sql) == [
        ("bad", "refused", None, None, "bad", None, "Refused: it is bad", 1),
        ("early", "not started", None, None, None, None, None, None),
        ("good", "done", None, None, "good", "good", None, 1),
        ("slow", "running", virtual.status("jobs:slow").place, "receive Go", "slow", None, None, None),
    ]


def test_a_query_reads_only_its_tables_and_columns_and_activates_nothing(simulated, wire):
    simulated.add("other", Record, shards=1)
    filled(simulated, n=[1, 2], note=["unwanted"] * 2)
    simulated.ask("t:0", Put(values={}, lines={1: "unwanted"}))
    simulated.kill("other", stay=True)
    simulated.kill("t")

    assert simulated.query("select count(*), sum(N) as other from t") == [(2, 3)]
    assert len(wire) == 2
    assert b"unwanted" not in b"".join(wire)
    assert [simulated.ask(shard, CountShard()).active for shard in ("t#0", "t#32")] == [0, 0]
    with pytest.raises(Failure, match=r"shard 0 of other cannot be read|other is stopped"):
        simulated.query("select count(*) from other", timeout_s=3)


def test_a_damaged_block_or_entity_fails_the_query_by_name(virtual, monkeypatch):
    def scan(*_):
        raise DamagedRows("a block is damaged", b"e", b"f")

    filled(virtual, n=[1])
    shard = virtual.kernel("t").cells["t"].durable.shards[1]
    monkeypatch.setattr(shard, "scan", scan)
    with pytest.raises(Corrupt, match="shard 1 of t cannot be read: a block is damaged"):
        virtual.query("select count(*) from t")
    monkeypatch.setattr(shard, "scan", lambda _start, end, _limit: ([(head_of("ada"), b"\xc1")], end))
    with pytest.raises(Corrupt, match="shard 1 of t cannot be read: the key 'ada'"):
        virtual.query("select count(*) from t")


def test_an_attribute_that_is_not_always_a_table_fails_the_query(virtual):
    filled(virtual, lines=[{"tea": 1}])

    with pytest.raises(UserError, match="lines is a Table in only some entities of t"):
        virtual.query("select count(*) from t_lines")


def test_a_natural_join_has_all_columns(virtual):
    filled(virtual, "a", n=[1, 2])
    filled(virtual, "b", n=[1, 3])

    assert column(virtual, "select count(*) from a natural join b") == [1]


def test_names_that_sql_cannot_tell_apart_get_a_number(virtual):
    virtual.add("t", Single)
    virtual.ask("t", Put(values={"Total": 1, "total": 2, "key": 3, "a`b": 4}))

    with pytest.warns(QueryWarning, match="the attribute (Total|key) of t is the column (Total|key)_2"):
        assert virtual.query('select total_2, total, key_2, "a`b", key from t') == [(1, 2, 3, 4, "")]


class Login(pydantic.BaseModel):
    password: pydantic.SecretStr


def test_no_secret_leaves_a_node(virtual, wire):
    secret = Secret("hunter22")
    nested = {"list": [secret], secret: 1, "model": Login(password="hunter22")}
    filled(virtual, plain=[secret], nested=[nested])
    virtual.ask("t:0", Put(values={}, lines={secret: nested}))
    virtual.add("jobs", Job, shards=1)
    virtual.tell("jobs:1", Go())
    virtual.ask("jobs:1", Begin(value=nested))

    blank = '{"list":["***"],"***":1,"model":{"password":"***"}}'
    sql = "select plain, row_key, nested, value, message ->> 'value', result from t, t_lines, jobs"
    assert virtual.query(sql) == [("***", "***", *[blank] * 4)]
    assert not any(has_secret(page) or b"hunter" in page or b"hunter".hex().encode() in page for page in wire)


class Careless(Workflow):
    async def run(self, message: Begin) -> None:
        raise (Refused if self.key == "refused" else ValueError)(f"wrong: {message.value.reveal()}")


def test_a_run_that_fails_in_its_first_turn_has_its_message_and_shows_no_secret(simulated):
    simulated.allow_failures(ValueError, "jobs")
    simulated.add("jobs", Careless, shards=1)
    for key in ("parked", "refused"):
        simulated.start(f"jobs:{key}", Begin(value=Secret("hunter22")))

    assert simulated.query("select status, message, error from jobs") == [
        ("parked", '{"value":"***"}', "ValueError: wrong: ***"),
        ("refused", '{"value":"***"}', "Refused: wrong: ***"),
    ]


class Speaker(Single):
    @on
    def go(self, message: Go) -> None:
        for _ in range(300):
            self.emit("unwanted")


class KeyedSpeaker(Speaker, keyed=True):
    pass


@pytest.mark.parametrize(("kind", "keys"), [(Speaker, {}), (Speaker, {"copies": 3}), (KeyedSpeaker, {"shards": 1})])
def test_a_feed_is_in_no_table_and_hides_no_row(virtual, wire, monkeypatch, kind, keys):
    monkeypatch.setattr("zactor.stateful.sql.shard_pages.PAGE_ROWS", 2)  # pages end within a feed
    virtual.add("t", kind, **keys)
    names = ["a", "b", "c"] if kind is KeyedSpeaker else [""]
    for key in names:
        for message in (Go(), Put(values={"n": 7}, lines={1: 2}), Go()):
            virtual.ask(f"t:{key}" if key else "t", message)

    assert virtual.query("select * from t natural join t_lines order by key") == [(key, 7, 1, 2) for key in names]
    assert b"unwanted" not in b"".join(wire)


def test_a_bad_statement_gets_its_cause_and_the_fix(virtual, tmp_path):
    filled(virtual, "orders", status=["open"])
    for sql, text in {
        "select * from ordres": "Did you mean 'orders'",
        "select * from orders_line": "Did you mean 'orders_lines'",
        "select * from orders.lines": "Did you mean 'orders_lines'",
        "select lines from orders": "a table of its own",
        'select "staus" from orders': "Did you mean 'status'",
        'select 1 from orders where status = "open"': "single quotes",
        "select o.staus from orders o": "Did you mean 'status'",
        "select 1 from orders a join orders b using (staus)": "Did you mean 'status'",
        "select status.x from orders": "status ->> 'x'",
        "select order from orders": "double quotes",
        "select 'a": "not closed",
        "select ?": "parameter 1 has no value",
        "-- nothing": "empty",
        "select 1; select 2": "one statement",
        "delete from orders": "read-only",
        "with x as (select 1) delete from orders": "read-only",
        f"attach '{tmp_path}/x' as x": "read-only",
        f"vacuum into '{tmp_path}/x'": "read-only",
        "pragma table_list": "read-only",
        "select * from pragma_database_list": "read-only",
        f"select load_extension('{tmp_path}/x')": "read-only|no such function",
    }.items():
        with pytest.raises(UserError, match=text):
            virtual.query(sql)
    for parameters in ("a", [1, 2], [object()], [Secret("x")], ["\ud800"]):
        with pytest.raises(UserError, match="parameter"):
            virtual.query("select ?", parameters)
    assert list(tmp_path.iterdir()) == []
    assert column(virtual, "select ?; -- the end", ["'; drop table orders"]) == ["'; drop table orders"]


def test_a_recursion_ends_by_time_or_by_size(virtual, monkeypatch):
    monkeypatch.setattr(engine, "RESULT_SIZE_MAX", 1 << 16)
    virtual.add("t", Single)

    with pytest.raises(AskTimeout, match="the query timed out"):
        virtual.query(ENDLESS + "select count(*) from c", timeout_s=0.05)
    with pytest.raises(TooLarge, match="fewer rows"):
        virtual.query(ENDLESS + "select n from c")


def test_tokens_mean_to_sqlite_what_their_text_means():
    rng = random.Random(1)
    parts = [*"'-+*/(),. \n1ea;|<=é", "''", "'a'", "--", "/*", "*/", "x'00'", "0x1f", "1.5", " as ", "[a]", "`a`", "1"]
    valid = 0
    with closing(sqlite3.connect(":memory:")) as database:
        for _ in range(5000):
            sql = "select " + "".join(rng.choices(parts, k=rng.randint(1, 6)))
            try:
                expected = database.execute(sql).fetchall()
            except sqlite3.Error:
                assert tokens_of(sql)
                continue
            valid += 1
            assert database.execute("".join(each.sql for each in SqlStatement(sql).tokens)).fetchall() == expected, sql
    assert valid > 300
