"""`configs/shop` under load: refused code, one deploy of five changes, the way back, and `kill -9` of the command.

ZACTOR_TEST_ORDERS=1000 bin/test --all -s tests/stateful/deploys/test_shop.py
"""

from __future__ import annotations

import itertools
import json
import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.cli.transcript import lines_until
from tests.deploys.project import Project, project_with, until
from tests.docs.pages import ROOT
from tests.support.user_modules import forgotten_afterwards
from zactor.topology.plugins import registry

pytestmark = [pytest.mark.live, pytest.mark.extra]

ORDERS = int(os.environ.get("ZACTOR_TEST_ORDERS", "100"))
WAITING = ORDERS // 10
PAUSE_S = 0.25
"""Between two purchases of the load."""
ASK_S = 120
STOCK = 1_000_000

AUDIT = """class Noted(Message[None]):
    cents: int


class Sum(Message[int]):
    pass


class Audit(Actor, durable=True):
    def on_start(self) -> None:
        self.cents = 0

    @on
    def noted(self, message: Noted) -> None:
        self.cents += message.cents

    @on
    def sum(self, _message: Sum) -> int:
        return self.cents


class Cart("""

FIVE_CHANGES = (
    *("class Cart(", AUDIT),  # a node, and a message
    *("Refused, Workflow", "Ref, Refused, Workflow"),
    *("version=2):\n", "version=2):\n    audit: Ref[Noted]\n\n"),  # a link
    *(
        "        self.cents = 0\n        self.placed",
        '        self.mark = ""\n        self.cents = 0\n        self.placed',
    ),
    *('        self.status = "paid"\n', '        self.status = "paid"\n        self.mark = f"seen {self.key}"\n'),
    *("len(message.items)\n", "len(message.items)\n        self.tell(self.audit, Noted(cents=self.cents))\n"),
    *("    receipt: str\n", '    receipt: str\n    currency: str = "EUR"\n'),  # a field
)
NEW_NODE = (
    '"${copies}"}\n  checkouts:',
    '"${copies}", links: {audit: audit}}\n  audit: {kind: ./shop.py:Audit}\n  checkouts:',
)


class Shop:
    def __init__(self, project: Project, copies: int) -> None:
        self.project = project
        self.copies = copies
        self.code = registry.module_of(project.folder / "shop.py")
        self.numbers = itertools.count()
        self.bought: list[int] = []
        self.waiting: list[int] = []
        self.settings = f"--set replicas={copies} --set copies={copies} --set port=0"

    def up(self, words: str, code: int | None = 0) -> str:
        done = self.project.zactor(f"up shop.yaml {self.settings} {words} --timeout 200s", code)
        return done.out + done.err

    def place(self, client, number: int) -> None:
        for _ in range(1 + number % 3):
            client.ask(f"carts:{number}", self.code.Add(item="tea"), ASK_S)
        client.ask(f"carts:{number}", self.code.Buy(order=str(number)), ASK_S)

    def approve(self, client, number: int) -> None:
        client.ask(f"checkouts:{number}", self.code.Approve(), ASK_S)
        self.bought.append(number)

    def buy(self, client) -> int:
        number = next(self.numbers)
        self.place(client, number)
        self.approve(client, number)
        return number

    def is_paid(self, client, number: int) -> bool:
        paid = client.ask(f"orders:{number}", self.code.Track(), ASK_S)
        assert paid is None or (paid.items, paid.receipt) == (["tea"] * (1 + number % 3), f"free-{number}")
        return paid is not None

    @contextmanager
    def under_load(self) -> Iterator[None]:
        """Buy and look at old orders meanwhile. No call may fail."""
        stop = threading.Event()
        failures: list[BaseException] = []

        def work() -> None:
            try:
                with self.project.client() as client:
                    while not stop.wait(PAUSE_S):
                        number = self.buy(client)
                        self.is_paid(client, self.bought[number * 7 % len(self.bought)])
                        self.is_paid(client, self.bought[-2])
            except BaseException as failure:
                failures.append(failure)

        thread = threading.Thread(target=work)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()
        assert failures == []

    def state_of(self, number: int) -> dict:
        return json.loads(self.project.zactor(f"state get orders:{number} --json").out)


def refuse_and_crash(shop: Shop) -> None:
    project = shop.project
    project.edit("shop.py", "    receipt: str\n", "    reference: str\n", "receipt=receipt", "reference=receipt")
    assert "nothing was changed" in shop.up("--code", 1)
    for name in project.pids():
        project.crash(name)
    project.edit("shop.py", "    reference: str\n", "    receipt: str\n", "reference=receipt", "receipt=receipt")


def there_and_back(shop: Shop, client) -> None:
    project = shop.project
    project.edit("shop.py", *FIVE_CHANGES)
    project.edit("shop.yaml", *NEW_NODE)
    assert "release 2: 1 started" in shop.up("--code")
    marked = shop.buy(client)
    until(lambda: shop.is_paid(client, marked))

    refusal = shop.up("--back", 1)
    assert ("Paid.currency is stored in" in refusal, "entities of orders" in refusal) == (True, True)
    assert "release 3, back to 1: 1 stopped" in shop.up("--back --drop-field Paid.currency")
    assert shop.is_paid(client, marked)
    assert "currency" not in shop.state_of(marked)["paid"]

    assert "was rolled back" in shop.up("--code")
    assert shop.is_paid(client, marked)
    assert shop.state_of(marked)["mark"] == f"seen {marked}"


def kill_the_command(shop: Shop) -> None:
    """Go back and forward in turn. Each command is killed at another moment, and then called again."""
    project = shop.project
    back = "--back --drop-field Paid.currency"
    moments = [
        (back, lambda lines, _pids: bool(lines)),  # during the checks
        ("--code", lambda _lines, pids: "audit" in project.pids()),  # during the first step
        (back, lambda _lines, pids: project.pids().items() - pids.items()),  # in a rolling restart
        (
            "--code",
            lambda lines, _pids: sum(each.endswith("restarted") for each in lines) > shop.copies,
        ),  # between steps
        (
            back,
            lambda _lines, pids: (
                sum(name not in pids or pids[name] != pid for name, pid in project.pids().items()) > 2 * shop.copies
            ),
        ),
    ]
    for words, has_come in moments:
        pids = project.pids()
        with project.interrupted(f"up shop.yaml {shop.settings} {words} --timeout 200s") as process:
            if has_come(["restarted"] * 99, pids):
                lines_until(process, lambda lines: has_come(lines, pids))  # noqa: B023 - used at once
            else:
                until(lambda: has_come([], pids))  # noqa: B023
        is_done = project.outcomes()[-1] == "done"
        print(project.zactor("ps").out.splitlines()[-1])
        if not is_done or project.pids() == pids:
            shop.up(words)
        assert ("audit" in project.pids()) == (words == "--code")
    shop.up("--code")


@pytest.mark.parametrize("copies", [1, 3])
def test_each_order_is_exact_and_nothing_is_parked(copies: int) -> None:
    files = {name: (ROOT / "configs/shop" / name).read_text() for name in ("shop.py", "shop.yaml")}
    with forgotten_afterwards(), project_with("shop", files) as project:
        shop = Shop(project, copies)
        shop.up("-d")
        with project.client() as client:
            client.ask("stock:tea", shop.code.Restock(count=STOCK), ASK_S)
            for _ in range(ORDERS):
                shop.buy(client)
            for number in itertools.islice(shop.numbers, WAITING):
                shop.place(client, number)
                shop.waiting.append(number)

            with shop.under_load():
                refuse_and_crash(shop)
                there_and_back(shop, client)
                kill_the_command(shop)

            for number in shop.waiting:
                shop.approve(client, number)
            for number in shop.bought:
                until(lambda: shop.is_paid(client, number))  # noqa: B023 - used at once
            sold = sum(1 + number % 3 for number in shop.bought)
            assert client.ask("stock:tea", shop.code.Restock(count=0), ASK_S) == STOCK - sold
        print(f"{len(shop.bought)} orders")
        assert "parked" not in project.zactor("lost").out + project.zactor("ps").out
        project.zactor("runs --releases")
