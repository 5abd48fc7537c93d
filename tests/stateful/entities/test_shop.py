"""`configs/shop`: its checkout in virtual time, and its counts while real processes are killed.

ZACTOR_TEST_CARTS=100000 ZACTOR_TEST_CHECKOUTS=600 bin/test --all tests/stateful/entities/test_shop.py
"""

from __future__ import annotations

import asyncio
import itertools
import json
import os
import random
import shutil
import sys
import threading
import time
from collections import Counter
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import quote

import pytest

from tests.cli.transcript import Place, forking
from tests.docs.pages import ROOT
from tests.support.ports import free_port
from zactor import Refused
from zactor.topology.plugins import registry

pytestmark = pytest.mark.costly

SHOP = ROOT / "configs" / "shop"
CARTS, CHECKOUTS = int(os.environ.get("ZACTOR_TEST_CARTS", "2000")), int(os.environ.get("ZACTOR_TEST_CHECKOUTS", "60"))
ITEMS = ("tea", "jam", "crème brûlée/2")
PATIENCE_S = 1200


def opened(virtual):
    """Return the module of a shop that has three packs of tea."""
    shop = sys.modules[registry.find("./shop.py:Cart", SHOP).__module__]
    virtual.add("stock", shop.Stock)
    virtual.add("orders", shop.Order)
    virtual.add("checkouts", shop.Checkout, stock="stock", orders="orders")
    virtual.ask("stock:tea", shop.Restock(count=3))
    return shop


@pytest.mark.parametrize("waits_s", [0, 1])
def test_a_checkout_that_is_cancelled_gives_its_items_back(virtual, waits_s):
    shop = opened(virtual)
    virtual.tell("checkouts:1", shop.Place(items=["tea", "tea"]))
    if waits_s:
        virtual.run(waits_s)
    virtual.cancel("checkouts:1")

    with pytest.raises(Refused, match="not paid"):
        virtual.result("checkouts:1")
    virtual.run(1)
    assert virtual.ask("stock:tea", shop.Restock(count=0)) == 3


def test_a_checkout_without_approval_gives_its_items_back_after_a_day(virtual):
    shop = opened(virtual)
    late = virtual.start_ask("checkouts:1", shop.Place(items=["tea", "tea"]), timeout_s=2 * shop.DAY_S)
    virtual.run(1)

    with pytest.raises(Refused, match="tea is sold out"):
        virtual.ask("checkouts:2", shop.Place(items=["tea", "tea"]))
    virtual.tell("checkouts:3", shop.Approve())
    assert virtual.ask("checkouts:3", shop.Place(items=["tea"])) == "free-3"
    with pytest.raises(Refused, match="no Approve has come"):
        late.result()

    virtual.run(1)
    assert virtual.ask("stock:tea", shop.Restock(count=0)) == 2
    assert [virtual.ask(f"orders:{key}", shop.Track()) for key in "13"] == [
        None,
        shop.Paid(items=["tea"], receipt="free-3"),
    ]


class Provider(ThreadingHTTPServer):
    """A payment provider that is slow, and fails before or after it has charged. It declines each seventh order."""

    daemon_threads, request_queue_size = True, 1024

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Payment)
        self.charges, self.requests = {}, 0  # by idempotency key

    def handle_error(self, request, address):
        """A process was killed while it waited."""


class Payment(BaseHTTPRequestHandler):
    def do_POST(self):
        charge, lot = json.loads(self.rfile.read(int(self.headers["content-length"]))), random.random()
        self.server.requests += 1
        status = 503 if lot < 0.1 else 402 if int(charge["order"]) % 7 == 0 else 200
        if status == 200:
            self.server.charges[self.headers["idempotency-key"]] = charge["order"]
        time.sleep(lot / 2)
        self.send_response(500 if lot > 0.9 else status)
        self.end_headers()
        self.wfile.write(json.dumps(f"receipt-{charge['order']}").encode())

    def log_message(self, *_):
        pass


class Customer:
    """One connection. It repeats a request with the same idempotency key until it has an answer."""

    def __init__(self, port):
        self._port, self._streams = port, None

    async def post(self, path, body=None, key=""):
        content = json.dumps(body or {}).encode()
        head = f"POST /v1/{path} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n"
        head += f"content-length: {len(content)}\r\n" + (key and f"idempotency-key: {key}\r\n")
        while True:  # noqa: ASYNC110, RUF100
            try:
                reader, writer = self._streams = self._streams or await asyncio.open_connection("127.0.0.1", self._port)
                writer.write(head.encode() + b"\r\n" + content)
                answered = (await reader.readuntil(b"\r\n\r\n")).lower()
                size = int(answered.partition(b"content-length: ")[2].partition(b"\r")[0] or 0)
                status, answer = int(answered[9:12]), json.loads(await reader.readexactly(size) or b"null")
            except (OSError, asyncio.IncompleteReadError):
                self.close()
            else:
                if status < 500:
                    return status, answer
            await asyncio.sleep(0.1)

    def close(self):
        if self._streams is not None:
            self._streams[1].close()
        self._streams = None


class RunningShop:
    def __init__(self, place, provider):
        self.port = free_port()
        self.place, self.provider, self.kills = place, provider, 0
        file = place.folder / "shop" / "shop.yaml"
        shutil.copytree(SHOP, file.parent, ignore=shutil.ignore_patterns(".zactor"))
        text = file.read_text().replace("{kind:", "{restart: &often {backoff: 10ms..50ms, limit: 1000 in 1s}, kind:", 1)
        text = text.replace("{kind:", "{restart: *often, kind:").replace(
            "\n    kind:", "\n    restart: *often\n    kind:"
        )
        file.write_text(text)
        self.up()

    def zactor(self, words):
        outcome = self.place.shell(forking(f"zactor {words}"))
        assert outcome.code == 0, outcome
        return outcome.out

    def up(self):
        payments = f"http://127.0.0.1:{self.provider.server_port}"
        self.zactor(f"up -d shop/shop.yaml --set port={self.port} --set payments={payments} --timeout 120s")

    def each(self, work, count, killed=(), halfway=None):
        """Do some work for each number, on many connections, while these nodes are killed in turn."""

        async def customer(numbers):
            own = Customer(self.port)
            for number in numbers:
                if number == count // 2 and halfway:
                    async with commanding:
                        await asyncio.to_thread(halfway)
                await work(own, number)
            own.close()

        async def main():
            numbers = iter(range(count))
            done = asyncio.ensure_future(asyncio.gather(*(customer(numbers) for _ in range(min(128, count // 6 + 1)))))  # noqa: RUF006
            async with asyncio.timeout(PATIENCE_S):
                for node in itertools.cycle(killed):
                    async with commanding:
                        self.kills += not (
                            await asyncio.to_thread(self.place.shell, forking(f"zactor kill {node}"))
                        ).code
                    if (await asyncio.wait([done], timeout=2))[0]:
                        break
                await done

        commanding = asyncio.Lock()
        asyncio.run(main())


@pytest.fixture(scope="module")
def shop():
    place = Place()
    with Provider() as provider:
        threading.Thread(target=provider.serve_forever, daemon=True).start()
        try:
            yield RunningShop(place, provider)
        finally:
            provider.shutdown()
            place.close()


@pytest.mark.live
@pytest.mark.extra
def test_carts_are_exact_while_processes_are_killed(shop):
    async def fill(customer, number):
        for _ in range(1 + (number % 10 == 0)):
            assert await customer.post(f"carts:{number}/Add", {"item": "tea"}, f"add-{number}") == (200, 1)

    async def check(customer, number):
        assert await customer.post(f"carts:{number}/Show") == (200, ["tea"])

    shop.each(fill, CARTS, ("carts", "api"))
    shop.each(check, CARTS)
    assert len(shop.zactor("state list carts").splitlines()) == CARTS
    print(f"{CARTS} carts are exact after {shop.kills} kills")


@pytest.mark.live
@pytest.mark.extra
def test_nobody_is_charged_twice_while_processes_are_killed_and_code_is_deployed(shop):
    paths, receipts = [f"stock:{quote(item, safe='')}" for item in ITEMS], {}

    async def restock(customer, number):
        await customer.post(f"{paths[number]}/Restock", {"count": CHECKOUTS}, "first")

    async def buy(customer, number):
        await customer.post(f"carts:buyer-{number}/Add", {"item": ITEMS[number % 3]}, "add")
        await customer.post(f"carts:buyer-{number}/Buy", {"order": str(number)}, "buy")
        await asyncio.sleep(random.random())
        assert (await customer.post(f"checkouts:{number}/Approve", key="approve"))[0] < 300
        while (result := await customer.post(f"checkouts:{number}/GetResult"))[0] == 404:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
        assert result[0] == 200 or "declined" in str(result)
        receipts[number] = result[1] if result[0] == 200 else None

    def deploy():
        file = shop.place.folder / "shop" / "shop.py"
        step = '            if self.patched("rest"):\n                await self.sleep(0.01)\n'
        file.write_text(file.read_text().replace("            cents =", step + "            cents ="))
        shop.zactor("restart checkouts --timeout 120s")

    async def check(customer, number):
        sold = sum(bool(receipt) for order, receipt in receipts.items() if order % 3 == number)
        while await customer.post(f"{paths[number]}/Restock", {"count": 0}) != (200, CHECKOUTS - sold):  # noqa: ASYNC110
            await asyncio.sleep(0.1)  # items of declined orders are on their way back

    shop.each(restock, 3)
    shop.each(buy, CHECKOUTS, ("checkouts", "stock", "checkouts", "carts", "orders"), deploy)
    shop.each(check, 3)
    assert receipts == {number: f"receipt-{number}" if number % 7 else None for number in range(CHECKOUTS)}
    assert Counter(shop.provider.charges.values()) == Counter(str(each) for each in range(CHECKOUTS) if each % 7)
    print(f"{CHECKOUTS} checkouts, {shop.provider.requests} requests, {len(shop.provider.charges)} charges")
