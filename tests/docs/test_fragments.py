"""Examples that are only a part of a file: each is put into a whole program here, and does what its page says."""

from __future__ import annotations

import importlib
import sys
import textwrap

import pytest

from tests.docs.pages import examples, page_of
from zactor import Refused
from zactor.cli.main import run

pytestmark = [pytest.mark.costly, pytest.mark.platform]


def block(page, section, language="text"):
    return next(each.text for each in examples(page_of(page)) if (each.section, each.language) == (section, language))


def file_of(page, name):
    return next(each.text for each in examples(page_of(page)) if each.name == name)


@pytest.fixture
def module_of(tmp_path, monkeypatch):
    """Imports a text, since a durable class needs a module."""

    def load(text):
        (tmp_path / "page_fragment.py").write_text(text)
        monkeypatch.syspath_prepend(tmp_path)
        return importlib.import_module("page_fragment")

    yield load
    sys.modules.pop("page_fragment", None)


def test_the_upgrade_of_an_attribute_moves_its_value(module_of):
    visits = module_of("from zactor import Actor\n" + block("durable", "change-a-durable-class")).Visits()
    visits.total = 7

    visits.upgrade(1)

    assert (visits.hits, hasattr(visits, "total")) == (7, False)


def test_the_upgrade_of_a_stored_class_sets_the_new_field(module_of):
    imports = "from dataclasses import dataclass\nfrom decimal import Decimal\nfrom zactor import Actor\n"
    module = module_of(imports + block("stored-values", "convert-values-in-an-upgrade"))
    order = object.__new__(module.Order)
    order.cents = 1990
    shop = module.Shop()
    shop.orders = {"1": order}

    shop.upgrade(1)

    assert str(order.price) == "19.9"


def test_a_run_that_is_cancelled_while_it_reserves_gives_the_item_back(module_of, simulated):
    line = "        await self.ask(self.stock[order.item], Reserve(count=1))\n"
    source = file_of("workflows", "orders.py")
    assert line in source
    orders = module_of(source.replace(line, textwrap.indent(block("workflows", "cancelling"), " " * 8)))
    simulated.add("checkouts", orders.Checkout, shards=1, stock=simulated.add("stock", orders.Stock, shards=1))
    simulated.ask("stock:tea", orders.Reserve(count=0))
    simulated.pause("stock")
    simulated.start("checkouts:1", orders.Place(item="tea", cents=5))

    simulated.cancel("checkouts:1")
    simulated.resume("stock")

    with pytest.raises(Refused, match="cancelled"):
        simulated.result("checkouts:1")
    simulated.run(5)
    assert simulated.ask("stock:tea", orders.Reserve(count=0)) == 10


HOOKS = """
from zactor import Message, Workflow

calls = []

class Job(Message[None]): ...

def close_old_connections():
    calls.append("close")

def work():
    calls.append("work")

{}
    async def run(self, job: Job) -> None:
        await self.step(work)
"""


def test_the_hooks_run_around_an_attempt(module_of, virtual):
    jobs = module_of(HOOKS.format(block("jobs", "connections-and-shared-clients")))

    virtual.ask(virtual.add("jobs", jobs.Enrich)["1"], jobs.Job())

    assert jobs.calls == ["close", "work", "close"]


TENANT = """
from zactor import Actor, Cron, Message, on

class Report(Message[None]): ...

class Choose(Message[None]):
    hour: int

class Tenant(Actor, durable=True):
    hour: int = 6

    def on_start(self) -> None:
        self.timer = self.every(Cron(f"0 {self.hour} * * *"), Report())

    @on
    def report(self, message: Report) -> None:
        self.log.info("reported", hour=self.wall_ns() // 3_600_000_000_000 % 24)

    @on
    def choose(self, message: Choose) -> None:
"""


def test_a_handler_moves_the_schedule_of_its_tenant(module_of, virtual):
    tenants = module_of(TENANT + textwrap.indent(block("differences", "a-schedule-for-each-tenant"), " " * 8))
    virtual.ask(virtual.add("tenant", tenants.Tenant), tenants.Choose(hour=9))

    virtual.run(2 * 86_400)

    assert [event["hour"] for event in virtual.logged("reported")] == [9, 9]


@pytest.mark.extra
def test_a_registered_model_answers_in_a_run(module_of, virtual):
    source = next(each.text for each in examples(page_of("agents")) if each.is_test)
    body = block("agents", "test-with-another-model").replace("...", "return virtual.ask('chats:1', Question(text=''))")
    body = body.replace("TestModel()", "TestModel(call_tools=[], custom_output_text='faked')")
    function = f"from pydantic_ai.models.test import TestModel\ndef answer(virtual):\n{textwrap.indent(body, '    ')}"
    agents = module_of(source + function)
    virtual.add("chats", agents.Support, shards=1)

    assert agents.answer(virtual) == "faked"


def test_the_topology_with_external_time_servers_is_valid(tmp_path):
    file = tmp_path / "outside.yaml"
    file.write_text("name: outside\n" + block("clock-rules", "external-servers-and-clients", "yaml"))

    assert run(["check", str(file)]) == 0
