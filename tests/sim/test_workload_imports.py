"""A workload and its invariants have the classes of the nodes that import their file relatively."""

from __future__ import annotations

import pytest

from tests.support.user_modules import forgotten_afterwards
from zactor.cli.main import run as zactor
from zactor.errors import UserError
from zactor.sim import runner
from zactor.topology.read import load
from zactor.trials.recorded_sim import run_recorded

pytestmark = pytest.mark.costly

BUYER = """
from zactor import Actor, Message, Ref, Refused, Workload

class Loaf(Message[None]): ...

class Cake(Message[None]): ...

class SoldOut(Refused): ...

class Buy(Message[Loaf]):
    ware: Loaf | Cake

class Buyer(Workload):
    stall: Ref[Buy]

    async def run(self) -> None:
        operation = self.invoke("buy")
        assert await self.ask(self.stall, Buy(ware=Loaf())) == Loaf()
        try:
            await self.ask(self.stall, Buy(ware=Cake()))
        except SoldOut:
            self.answered(operation)

def is_tidy(actors: dict[str, Actor]) -> str | None:
    return None if all(each.sample == Loaf() for each in actors.values()) else "that is no loaf"
"""

STALL = """
from zactor import Actor, on
from .{source} import Buy, Loaf, SoldOut

class Stall(Actor):
    sample = Loaf()

    @on
    def buy(self, message: Buy) -> Loaf:
        if message.ware != Loaf():
            raise SoldOut("only bread is left")
        return message.ware
"""


@pytest.fixture
def market(tmp_path):
    folder = tmp_path / "market"
    folder.mkdir()

    def write(source="buyer", *, is_package=False):
        for stem in ("buyer", source):
            (folder / f"{stem}.py").write_text(BUYER)
        if is_package:
            (folder / "__init__.py").touch()
        (folder / "stall.py").write_text(STALL.format(source=source))
        (folder / "market.yaml").write_text(
            "name: market\nnodes: {stall: {kind: ./stall.py:Stall}}\n"
            "sim: {workload: ./buyer.py:Buyer, for: 400ms, judges: [./buyer.py:is_tidy]}\n"
        )
        return load(folder / "market.yaml")

    with forgotten_afterwards():
        yield write


@pytest.mark.parametrize("is_package", [False, True])
def test_the_workload_gets_its_answers_and_failures_and_can_be_replayed(market, tmp_path, is_package):
    with forgotten_afterwards():  # a replay has a process of its own
        topology = market(is_package=is_package)
        result = run_recorded(topology, runner.plan_of(topology, 1), tmp_path / "run")

    assert (result.rule, result.has_ended) == ("", True), result.because
    assert [zactor(["replay", node, "-r", str(tmp_path / "run")]) for node in ("@client-0", "stall")] == [0, 0]


def test_a_message_of_the_same_name_from_another_file_is_not_enough(market):
    with pytest.raises(UserError, match=r"handles Buy, .* is from buyer, and it takes that of market\.other"):
        runner.check(market(source="other"))
