"""A tensor in the body of a durable class is a constant until an object changes it.

`values/test_tensors.py` runs these tests with the real torch, and `stateful/durable/test_class_tensors.py` without it.
"""

from __future__ import annotations

import io
from typing import Any

import pytest
import torch

from tests.stateful.durable.harness import Do, Ground
from tests.stateful.durable.shapes import SHAPES
from zactor import Actor, ActorFailed, Message, Refused, TooLarge, Workflow, method, on
from zactor.stateful.durable import class_tensors
from zactor.testing import Simulated

LARGE = 40_000
"""So many numbers do not fit into the attributes."""

WRITES = ["self.weights.add_(1)", "self.weights += 1", "self.weights.data.add_(1)", "self.weights.numpy()[:] += 1"]


def loaded(tensor: torch.Tensor) -> torch.Tensor:
    """Return the tensor as `torch.load` gives it: with memory that torch cannot allocate again."""
    file = io.BytesIO()
    torch.save(tensor, file)
    return torch.load(io.BytesIO(file.getvalue()))


def model_with(tensor: torch.Tensor, **options: Any) -> Any:
    class Model(Actor, durable=True, **options):
        weights = tensor
        calls = 0

        @on
        def do(self, message: Do) -> Any:
            self.calls += 1
            exec(message.code, {"self": self, "torch": torch, "Refused": Refused})
            return float(self.weights.detach().sum())

    return Model


@pytest.fixture(params=SHAPES, ids=lambda each: each.name)
def _each_shape(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Ground, "shape", request.param)


def deploy(ground: Ground, kind: Any) -> None:
    ground.run()
    ground.processes["p"] = {"a": kind, "b": kind}
    ground.restart("p")


@pytest.mark.usefixtures("_each_shape")
@pytest.mark.parametrize("size", [3, LARGE])
@pytest.mark.parametrize(
    "form",
    [
        torch.clone,
        loaded,
        torch.Tensor.to_sparse,
        torch.nn.Parameter,
        lambda tensor: torch.nn.Parameter(tensor, requires_grad=False),
        lambda tensor: tensor[:1].expand(len(tensor)),
        torch.inference_mode()(torch.clone),
    ],
)
def test_new_code_brings_new_values_for_a_tensor_that_is_only_read(form: Any, size: int) -> None:
    ground = Ground(p={"a": model_with(form(torch.ones(size)))})
    assert ground.ask("") == size

    deploy(ground, model_with(form(torch.full((size,), 2.0))))

    assert ground.ask("assert self.calls == 2") == 2 * size


@pytest.mark.usefixtures("_each_shape")
@pytest.mark.parametrize("write", [*WRITES, "self.weights = self.weights + 1", "self.weights.resize_(6).fill_(1)"])
def test_a_change_is_stored_and_no_other_object_sees_it(write: str) -> None:
    kind = model_with(torch.ones(3))
    ground = Ground(p={"a": kind, "b": kind})

    assert (ground.ask(write), ground.ask("", "b"), kind.weights.sum()) == (6, 3, 3)
    deploy(ground, model_with(torch.ones(5)))

    assert (ground.ask(""), ground.ask("", "b")) == (6, 5)


@pytest.mark.usefixtures("_each_shape")
def test_a_stored_tensor_that_equals_that_of_the_class_keeps_its_values() -> None:
    """A stored state may have such a tensor for each object."""
    ground = Ground(p={"a": model_with(torch.ones(3))})
    ground.ask("self.weights = torch.ones(3)")
    deploy(ground, model_with(torch.ones(3)))
    ground.ask("")

    deploy(ground, model_with(torch.ones(5)))

    assert ground.ask("") == 3


@pytest.mark.usefixtures("_each_shape")
def test_a_failure_undoes_a_change_and_a_refusal_keeps_it() -> None:
    ground = Ground(p={"a": model_with(torch.ones(3))})

    ground.fails("self.weights.add_(1); 1 / 0", "ZeroDivisionError")
    assert ground.ask("") == 3
    ground.fails("self.weights.add_(1); raise Refused('no')", "no", error=Refused)
    assert ground.ask("") == 6


@pytest.mark.parametrize("write", [*WRITES, "self.weights.t_()"])
@pytest.mark.parametrize("has_lazy_clones", [True, False])
def test_a_change_of_a_large_tensor_fails_and_nobody_sees_it(write: str, has_lazy_clones: bool, monkeypatch) -> None:
    if not has_lazy_clones:
        monkeypatch.delattr(torch._C, "_data_address")
    kind = model_with(loaded(torch.ones((200, 200)).triu()))
    ground = Ground(p={"a": kind, "b": kind})

    with pytest.raises((TooLarge, ActorFailed), match=r"Model\.weights has 160,\d+ bytes"):
        ground.ask(write)

    assert (ground.ask(""), ground.ask("self.weights.numpy()", "b"), kind.weights.sum()) == (20_100,) * 3


def test_a_large_tensor_is_not_copied_for_a_handler_that_reads_it() -> None:
    ground = Ground(p={"a": model_with(torch.ones(LARGE))})

    ground.ask("self.place = torch._C._data_address(self.weights); self.weights @ self.weights")

    assert ground.ask("assert torch._C._is_cow_tensor(self.weights)") == LARGE
    assert ground.ask("assert self.place == torch._C._data_address(self.weights)") == LARGE


@pytest.mark.parametrize("size", [3, LARGE])
def test_a_program_may_replace_or_change_the_tensor_of_the_class(size: int) -> None:
    kind = model_with(torch.ones(size))
    ground = Ground(p={"a": kind, "b": kind})

    ground.ask("type(self).weights = type(self).weights * 2")
    assert (ground.ask(""), ground.ask("", "b")) == (2 * size, 2 * size)
    ground.ask("type(self).weights.add_(1)")
    assert (ground.ask(""), ground.ask("", "b")) == (3 * size, 3 * size)
    assert ("weights" in vars(ground.cell("a").actor), ground.logged("shared_tensor_changed")) == (False, [])
    if size < LARGE:
        ground.ask("type(self).weights.add_(1); self.weights.mul_(2)")
        ground.ask("self.weights.resize_((1, 3))", "b")
        assert (ground.ask(""), ground.ask("assert self.weights.shape == (1, 3)", "b")) == (18, 12)


def test_a_second_name_for_the_tensor_is_state_of_its_own() -> None:
    kind = model_with(torch.ones(3))
    ground = Ground(p={"a": kind, "b": kind})

    ground.ask("self.best = self.weights; self.weights.requires_grad_(False)")

    assert (ground.ask("self.best.add_(1)"), ground.ask("assert self.best.sum() == 6"), ground.ask("", "b")) == (3,) * 3


def test_a_start_and_an_upgrade_change_only_their_own_object() -> None:
    class Model(model_with(torch.ones(3)), version=2):
        offsets = torch.zeros(1)

        def on_start(self) -> None:
            self.offsets.add_(1)

        def upgrade(self, _version: int) -> None:
            self.weights.mul_(2)

    ground = Ground(p={"a": model_with(torch.ones(3))})
    ground.ask("")
    deploy(ground, Model)

    assert (ground.ask("assert self.offsets == 1"), ground.ask("assert self.offsets == 1", "b")) == (6, 3)
    assert (Model.weights.sum(), Model.offsets) == (3, 0)


FORMS = {
    "parameter": (torch.nn.Parameter, "with torch.no_grad(): self.weights *= 2"),
    "frozen": (lambda tensor: torch.nn.Parameter(tensor, requires_grad=False), "self.weights.numpy()[:] *= 2"),
    "gradients": (torch.Tensor.requires_grad_, "self.weights.data = self.weights.data * 2"),
    "coo": (torch.Tensor.to_sparse, "self.weights += self.weights.clone()"),
    "csr": (torch.Tensor.to_sparse_csr, "self.weights.values().mul_(2)"),
}


@pytest.mark.filterwarnings("ignore:Sparse CSR")
@pytest.mark.usefixtures("_each_shape")
@pytest.mark.parametrize("name", FORMS)
def test_a_change_of_a_parameter_or_a_sparse_tensor_is_stored_and_no_other_object_sees_it(name: str) -> None:
    form, double = FORMS[name]
    kind = model_with(form(torch.eye(3)))
    ground = Ground(p={"a": kind, "b": kind})
    facts = "[(type(each), each.layout, each.requires_grad) for each in (self.weights, type(self).weights)]"

    assert (ground.ask(double), ground.ask("", "b"), kind.weights.detach().sum()) == (6, 3, 3)
    for target in "ab":
        ground.fails(f"{double}; 1 / 0", "ZeroDivisionError", target)
    assert (ground.ask(""), ground.ask("", "b")) == (6, 3)
    deploy(ground, model_with(form(torch.eye(5))))
    assert (ground.ask(f"assert len(set({facts})) == 1"), ground.ask(double), ground.ask("", "b")) == (6, 12, 5)
    ground.ask("assert (self.weights is type(self).weights) == (self.weights.layout == torch.strided)")
    deploy(ground, model_with(torch.eye(7)))
    assert (ground.ask(""), ground.ask("", "b")) == (12, 7)
    assert (ground.ask("self.weights = torch.ones(1)"), ground.ask("del self.weights"), ground.ask("")) == (1, 7, 7)


def test_an_optimizer_of_the_class_trains_the_parameter_of_each_object() -> None:
    kind = model_with(torch.nn.Parameter(torch.ones(3)))
    kind.OPTIMIZER = torch.optim.SGD([kind.weights], lr=1)
    ground = Ground(p={"a": kind, "b": kind})
    step = "self.OPTIMIZER.zero_grad(); self.weights.sum().backward(); self.OPTIMIZER.step()"

    assert [ground.ask(step, target) for target in "aaba"] == [0, -3, 0, -6]


@pytest.mark.parametrize(
    ("tensor", "reasons"),
    [
        (torch.nn.Parameter(torch.ones(LARGE), requires_grad=False), ["a tensor of 160,000"]),
        (torch.ones(3).to_sparse().requires_grad_(), ["a tensor that needs"]),
        (torch.ones(300), ["a tensor of 1,200 b"]),
        (torch.ones(250), []),
    ],
)
def test_a_change_of_a_shared_tensor_is_named_once(tensor: torch.Tensor, reasons: list[str], monkeypatch) -> None:
    monkeypatch.setattr(class_tensors, "LENT_SIZE_MAX", 1000)
    ground = Ground(p={"a": model_with(tensor)})
    ground.ask("")
    assert not ground.logged("shared_tensor_changed")

    for _ in range(2):
        ground.ask("with torch.no_grad(): self.weights.mul_(1)")

    warnings = [(each["attribute"], each["because"][:19]) for each in ground.logged("shared_tensor_changed")]
    assert warnings == [("Model.weights", each) for each in reasons]


class Score(Message[float]):
    pass


class Scoring(Workflow):
    embeddings = torch.ones(LARGE)
    total = torch.zeros(1)
    factor = torch.nn.Parameter(torch.zeros(1))
    mask = torch.ones(1).to_sparse()

    async def run(self, _message: Score) -> float:
        assert (type(self.factor), type(self.mask)) == (torch.nn.Parameter, torch.Tensor)
        self.factor.data += 1
        self.total += self.embeddings.sum() * self.factor.item()
        await self.sleep(1)
        return float(self.total)


def test_each_run_of_a_workflow_has_its_own_tensors() -> None:
    with Simulated(1) as stage:
        stage.add("scoring", Scoring, shards=1)

        assert [stage.ask(f"scoring:{key}", Score()) for key in "ab"] == [LARGE, LARGE]


class Counted(Actor, durable=True, keyed=True):
    embeddings = torch.ones(LARGE)
    total = torch.zeros(2)
    factor = torch.nn.Parameter(torch.zeros(1))
    calls = 0

    @method
    def add(self, number: int) -> None:
        self.calls += 1
        self.total.add_(number)


def test_sql_shows_a_small_tensor_whether_or_not_it_is_stored() -> None:
    with Simulated(1) as stage:
        stage.add("counted", Counted, shards=1)
        stage.ask("counted:a", Counted.add(0))
        stage.ask("counted:b", Counted.add(1))

        assert stage.query("select key, total from counted order by key") == [("a", "[0.0,0.0]"), ("b", "[1.0,1.0]")]
        assert len(stage.query("select * from counted")[0]) == len(("key", "total", "calls"))
