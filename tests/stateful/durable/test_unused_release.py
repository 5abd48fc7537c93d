"""A release that has given old objects a new field with `uuid4` can be undone, until somebody has seen such a value."""

import sys

import pytest

from tests.stateful.durable.harness import Ground
from tests.values.samples import module
from zactor import Failure
from zactor.stateful.sql.scans.messages import ScanState

pytestmark = pytest.mark.costly

OLD = "import uuid\n@dataclasses.dataclass\nclass Order:\n    item: str\n"
NEW = OLD + "    note: str = ''\n    id: uuid.UUID = dataclasses.field(default_factory=uuid.uuid4)\n"
ORDER = "__import__('generated').Order"


@pytest.fixture(autouse=True)
def _own_module(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "generated", None)


def deploy(ground: Ground, source: str) -> None:
    module(source)
    ground.restart()
    ground.run(1)


def with_new_release(ground: Ground, further: str = "") -> None:
    module(OLD)
    ground.ask(f"self.table[1] = {ORDER}('tea'); self.order = {ORDER}('cake'); {further}")
    deploy(ground, NEW)


def is_refused(ground: Ground, source: str) -> bool:
    module(source)
    ground.restart(waits=False)
    ground.run(5)
    try:
        return ground.ask("self.table[1].item, self.order.item") != ("tea", "cake")
    except Failure:
        return True


@pytest.mark.parametrize("restarts", [0, 1])
def test_the_earlier_code_opens_a_state_that_nobody_has_read(ground: Ground, restarts: int) -> None:
    with_new_release(ground)
    for _ in range(restarts):
        deploy(ground, NEW)

    assert not is_refused(ground, OLD)


@pytest.mark.parametrize("restarts", [0, 1])
@pytest.mark.parametrize("code", ["str(self.table[1].id)", "throw(Refused(str(self.order.id)))"])
def test_a_value_that_a_handler_has_seen_stays_and_is_not_dropped(ground: Ground, code: str, restarts: int) -> None:
    def seen() -> str:
        try:
            return ground.ask(code)
        except Failure as refusal:
            return str(refusal)

    ground.keeps_power = False
    with_new_release(ground)
    first = seen()
    for _ in range(restarts):
        deploy(ground, NEW)
        assert seen() == first

    assert is_refused(ground, OLD)


def test_a_query_has_seen_the_value_too(ground: Ground) -> None:
    with_new_release(ground)
    if ground.shape.is_keyed:
        ground.ask("1")  # until a message comes, an entity has its old rows
    else:
        ground.ask(ScanState())

    assert is_refused(ground, OLD)


def test_an_attribute_that_has_become_a_field_is_not_dropped(ground: Ground) -> None:
    with_new_release(ground, "self.order.note = 'urgent'; ")

    if not is_refused(ground, OLD):
        assert ground.ask("self.order.note") == "urgent"


def test_a_later_release_may_require_the_field(ground: Ground) -> None:
    with_new_release(ground)

    assert is_refused(ground, OLD + "    note: str\n    id: uuid.UUID\n") == ground.shape.is_keyed
