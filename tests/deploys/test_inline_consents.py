"""An inline run makes no release. It has the consents of `--drop-field` all the same, and ends them."""

from __future__ import annotations

import sys
from collections.abc import Iterator

import pytest

from tests.deploys.project import Project, project_with

pytestmark = [pytest.mark.live, pytest.mark.extra, pytest.mark.platform]

CODE = """
from dataclasses import dataclass
from zactor import Actor, method

@dataclass
class Paid:
    amount: int

class Till(Actor, durable=True, keyed=True):
    paid: list[Paid] = []

    @method
    def pay(self) -> int:
        self.paid.append(Paid(1))
        return len(self.paid)
"""
TOPOLOGY = "name: shop\nnodes:\n  tills: {kind: ./shop.py:Till, shards: 1}\n"
FIELD = ("    amount: int\n", "    amount: int\n    currency: str = 'EUR'\n")
PROGRAM = """
import zactor
from zactor.values.storing import droppable_fields
from shop import Till

with zactor.launch("topology.yaml", inline=%s) as client:
    print(client.ask("tills:1", Till.pay(), 30))
print(droppable_fields.accepted)
"""


@pytest.fixture
def project() -> Iterator[Project]:
    """A stopped shop whose code lacks a field that is stored, and may be dropped."""
    with project_with("shop", {"shop.py": CODE, "topology.yaml": TOPOLOGY}) as made:
        made.zactor("up -d")
        made.edit("shop.py", *FIELD)
        made.zactor("up --code")
        made.ask("tills:1 pay")
        made.zactor("up --back --drop-field Paid.currency")
        made.zactor("down")
        made.write({"shop.py": CODE})
        yield made


def launch(project: Project, *, inline: bool) -> list[str]:
    """Pay in a program. Return the answer, and the fields that the program would still drop afterwards."""
    project.write({"program.py": PROGRAM % inline})
    done = project.place.shell(f"cd project; {sys.executable} program.py")
    assert done.code == 0, done.err
    return done.out.split()


@pytest.mark.parametrize("way", ["launch", "up"])
def test_an_inline_run_with_the_field_ends_the_consent(project: Project, way: str) -> None:
    project.edit("shop.py", *FIELD)
    if way == "launch":
        assert launch(project, inline=True) == ["2", "set()"]
    else:
        project.zactor("up -d --inline")
        project.zactor("down")
    project.edit("shop.py", "currency", "unit")

    assert "currency" in project.zactor("up -d", 1).err


def test_an_inline_run_without_the_field_has_the_consent_and_keeps_it(project: Project) -> None:
    consents = project.home.folder / "releases" / "consents.json"

    assert launch(project, inline=True) == ["2", "set()"]
    assert "Paid.currency" in consents.read_text()


def test_a_launch_has_the_consent_of_a_restored_save(project: Project) -> None:
    project.zactor("save saved -t topology.yaml")
    project.place.shell("rm -r project/.zactor")
    project.zactor("restore saved")

    assert launch(project, inline=False) == ["2", "set()"]
