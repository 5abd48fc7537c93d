"""The three questions to `configs/shop`, while customers buy. Its first orders are from the shop of 0.2.0.

ZACTOR_TEST_ORDERS=20000 bin/test --all -s tests/stateful/sql/test_shop.py

DuckDB reads SQLite files by an extension, which no test downloads. ZACTOR_TEST_DUCKDB_SQLITE names the file of one.
"""

import asyncio
import contextlib
import os
import shutil
import sqlite3
import subprocess
import sys
from datetime import UTC, datetime, timedelta

import pytest

from tests.nodes.gateway.serving import served
from tests.support.groups import imported_from
from tests.support.older import RELEASES, ROOT
from tests.support.ports import free_port
from zactor import AsyncClient
from zactor.topology.plugins import registry

pytestmark = [pytest.mark.live, pytest.mark.extra]

SHOP = ROOT / "configs" / "shop"
ORDERS = range(int(os.environ.get("ZACTOR_TEST_ORDERS", "2000")))
PATIENCE_S = 300
NOW = datetime.now(UTC)

OPEN = "select key from orders where customer = 'customer-7' and status = 'open'"
WEEK = """select sum(cents) as cents from orders
    where placed between datetime('now', '-8 days') and datetime('now', '-1 day')"""


def cents_of(order):
    return 250 * (1 + order % 4)


def deploy_over_old_orders(running):
    old = subprocess.check_output(["git", "-C", ROOT, "show", f"{RELEASES['0.2.0']}:configs/shop/shop.py"])
    (running.place.folder / "shop.py").write_bytes(old)
    running.zactor(f"up -d shop.yaml --set port={free_port()} --timeout 120s")
    running.zactor("ask stock:tea Restock count=1000000 --timeout 60s")
    running.zactor("""ask orders:old Paid 'items=["tea", "tea"]' receipt=r --timeout 60s""")
    running.zactor("""send checkouts:waiting Place 'items=["tea"]'""")
    shutil.copy(SHOP / "shop.py", running.place.folder)
    running.zactor("restart --changed --timeout 120s")

    line = "zactor state query 'select status, cents from orders' --json"
    before = running.place.run(line)
    assert (before.out, "1 of 1 entities" in before.err) == ("", True)
    running.zactor("state upgrade orders")
    assert running.place.run(line) == (0, '{"status":"paid","cents":500}\n', "")


async def ask_under_load(running):
    shop = sys.modules[registry.find("./shop.py:Cart", SHOP).__module__]
    left = iter(ORDERS)

    async def fill():
        for order in left:
            at = NOW - timedelta(days=order % 30, hours=12)
            placed = shop.Placed(customer=f"customer-{order % 100}", cents=cents_of(order), at=at)
            await client.ask(f"orders:{order}", placed, PATIENCE_S)
            if order % 3:
                await client.ask(f"orders:{order}", shop.Paid(items=["tea"] * (1 + order % 4), receipt="r"), PATIENCE_S)

    async def buy(customer):
        count = 0
        while not questions.done():
            count += 1
            await client.ask(f"carts:{customer}", shop.Add(item="tea"), PATIENCE_S)
            await client.ask(f"carts:{customer}", shop.Buy(order=f"{customer}-{count}"), PATIENCE_S)
            await client.ask(f"checkouts:{customer}-{count}", shop.Approve(), PATIENCE_S)
        return count

    def ask():
        def rows(words):
            done = running.place.shell(f"zactor state query {words}")
            assert (done.code, done.err) == (0, "")
            return done.out.splitlines()

        assert sorted(map(int, rows(f'"{OPEN}"')[1:])) == [each for each in ORDERS if each % 100 == 7 and not each % 3]
        assert rows(f'"{WEEK}"') == ["cents", str(sum(cents_of(each) for each in ORDERS if 1 <= each % 30 <= 7))]
        rows("'select * from orders' -o orders.csv")
        rows("'select * from orders' -o orders.sqlite")

    async with AsyncClient("shop") as client:
        await client.ask("checkouts:waiting", shop.Approve(), PATIENCE_S)
        assert await client.result("checkouts:waiting", PATIENCE_S) == "free-waiting"
        await asyncio.gather(*(fill() for _ in range(256)))
        questions = asyncio.ensure_future(asyncio.to_thread(ask))
        bought = sum(await asyncio.gather(*map(buy, ("ada", "bob", "eve"))))
        await questions
        assert await client.query("select customer, cents from orders where key = 'ada-1'") == [("ada", 250)]
    print(f"{len(ORDERS)} orders, and {bought} purchases during the questions")


@pytest.fixture(scope="module")
def exports():
    with served(None, *SHOP.glob("shop.*")) as running, pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_RUNTIME_DIR", running.place.environment["XDG_RUNTIME_DIR"])
        deploy_over_old_orders(running)
        asyncio.run(ask_under_load(running))
        yield running.place.folder


TOTALS = "select count(*), sum(cents) from {} where customer like 'customer-%'"
EXPECTED = len(ORDERS), sum(map(cents_of, ORDERS))


def test_three_questions_are_three_statements(exports):
    with contextlib.closing(sqlite3.connect(exports / "orders.sqlite")) as export:
        assert export.execute(TOTALS.format("result")).fetchone() == EXPECTED


def test_pandas_opens_the_exports(exports):
    pandas = imported_from("dataframes", "pandas")
    with contextlib.closing(sqlite3.connect(exports / "orders.sqlite")) as export:
        from_sqlite = pandas.read_sql("select * from result", export, parse_dates=["placed"])
    for frame in (from_sqlite, pandas.read_csv(exports / "orders.csv", parse_dates=["placed"])):
        earlier = frame[frame.placed < NOW]
        assert (len(earlier), earlier.cents.sum()) == EXPECTED


@pytest.mark.parametrize("source", ["read_csv('{}/orders.csv')", "sqlite_scan('{}/orders.sqlite', 'result')"])
def test_duckdb_opens_the_exports(exports, source):
    duckdb = imported_from("dataframes", "duckdb")
    with duckdb.connect(config={"autoinstall_known_extensions": False}) as database:
        if source.startswith("sqlite"):
            extension = os.environ.get("ZACTOR_TEST_DUCKDB_SQLITE") or pytest.skip(
                "ZACTOR_TEST_DUCKDB_SQLITE is not set"
            )
            database.load_extension(extension)
        database.execute(f"create table orders as from {source.format(exports)}")
        assert database.execute(TOTALS.format("orders") + " and placed::timestamptz < now()").fetchone() == EXPECTED
