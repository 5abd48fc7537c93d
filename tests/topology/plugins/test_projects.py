"""A project of several folders: its topology, its programs and all commands mean the same classes by the same names."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.live.conftest import runtime  # noqa: F401 - a fixture of every test
from tests.live.running import zactor

pytestmark = [pytest.mark.live, pytest.mark.extra]

ORDERS = """
from zactor import Actor, Message, Refused, on
from ..words import ORDERS

class Closed(Refused): pass
class Name(Message[str]): pass
class Close(Message[None]): pass

class Worker(Actor):
    @on
    def name_it(self, message: Name) -> str:
        return ORDERS
    @on
    def close(self, message: Close) -> None:
        raise Closed("at night")
"""

BILLS = """
from zactor import Actor, Message, Ref, on
from shop.orders.worker import Name as Other
from shop.words import BILLS

class Name(Message[str]): pass

class Worker(Actor):
    orders: Ref[Other]
    @on
    async def name_it(self, message: Name) -> str:
        return BILLS + " of " + await self.ask(self.orders, Other())
"""

WORKLOAD = """
from zactor import Failure, Ref
from zactor.judges.workload import Workload
from .bills.worker import Name

class Load(Workload):
    bills: Ref[Name]
    async def run(self) -> None:
        while True:
            operation = self.invoke("get", key="name")
            try:
                await self.ask(self.bills, Name())
            except Failure as error:
                self.failed(operation, error)
            else:
                self.answered(operation, None)
            await self.sleep(0.02)
"""

TOPOLOGY = """
name: shop
nodes:
  orders: {kind: ./shop/orders/worker.py:Worker, record: full}
  bills: {kind: ./shop/bills/worker.py:Worker, links: {orders: orders}, record: full}
sim: {workload: ./shop/load.py:Load, judges: []}
"""

PROGRAM = """
import zactor
from shop.bills import worker as bills
from shop.orders.worker import Close, Closed, Name, Worker

def talk(client):
    print(client.ask("orders", Name()), client.ask("bills", bills.Name()))
    try:
        client.ask("orders", Close())
    except Closed as closed:
        print("closed", closed)

with zactor.Client("shop") as client:
    talk(client)
nodes = {"orders": zactor.Node(Worker), "bills": zactor.Node(bills.Worker, links={"orders": "orders"})}
for inline in (True, False):
    with zactor.launch(zactor.Topology(name="made", nodes=nodes), inline=inline) as client:
        talk(client)
"""


@pytest.fixture(params=["packages", "folders"])
def project(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    """With an `__init__.py` in each folder, or in none."""
    texts = {"orders/worker.py": ORDERS, "bills/worker.py": BILLS, "load.py": WORKLOAD}
    texts["words.py"] = "ORDERS, BILLS = 'orders', 'bills'\n"
    if request.param == "packages":
        texts |= dict.fromkeys(["__init__.py", "orders/__init__.py", "bills/__init__.py"], "")
    for name, text in texts.items():
        path = tmp_path / "shop" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    (tmp_path / "shop.yaml").write_text(TOPOLOGY)
    (tmp_path / "program.py").write_text(PROGRAM)
    return tmp_path


def test_files_of_one_name_serve_programs_and_all_commands(project: Path) -> None:
    zactor("up", "-d", "shop.yaml", folder=project)
    try:
        program = subprocess.run([sys.executable, "program.py"], cwd=project, capture_output=True, text=True)
        assert program.stdout == "orders bills of orders\nclosed at night\n" * 3, program.stderr
        zactor("restart", "bills", folder=project)
        assert zactor("ask", "bills", "Name", folder=project).stdout == "bills of orders\n"
        assert "as recorded" in zactor("replay", "bills", folder=project).stdout
    finally:
        zactor("down", folder=project)

    assert zactor("sim", "shop.yaml", "--seeds", "1", folder=project).stdout.split()[:3] == ["seed", "1", "ok"]
