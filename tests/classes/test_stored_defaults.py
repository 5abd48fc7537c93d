"""A stored default that hides a setting of the topology is named."""

from dataclasses import dataclass

import pytest

from zactor import Actor, Message, on
from zactor.testing import Simulated

pytestmark = [pytest.mark.platform, pytest.mark.costly]


class Pay(Message[bool]):
    dry_run: bool


@dataclass
class Till(Actor, durable=True):
    dry_run: bool = False

    @on
    def pay(self, message: Pay) -> bool:
        before, self.dry_run = self.dry_run, message.dry_run
        return before


class Tills(Till, keyed=True):
    pass


@pytest.mark.parametrize(("kind", "addresses"), [(Till, ["till"]), (Tills, ["till:a", "till:b"])])
@pytest.mark.parametrize(("stored", "named"), [(False, ["dry_run"]), (True, [])])
def test_a_stored_default_that_wins_over_the_topology_is_named_once(
    simulated: Simulated, kind: type[Till], addresses: list[str], stored: bool, named: list[str]
) -> None:
    till = simulated.add("till", kind, dry_run=True)
    for address in addresses:
        simulated.ask(address, Pay(dry_run=stored))

    simulated.kill(till)

    assert {simulated.ask(address, Pay(dry_run=stored), 60) for address in addresses} == {stored}
    assert [each["setting"] for each in simulated.logged("setting_hidden_by_state")] == named
