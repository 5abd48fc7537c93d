"""`check` refuses a node whose class is abstract."""

import sys
from pathlib import Path

import pytest

from zactor.errors import UserError
from zactor.topology.read import load

pytestmark = pytest.mark.platform

SOURCE = """\
import abc
from zactor import Actor

class Cart(Actor, abc.ABC, durable=True, keyed=True):
    @abc.abstractmethod
    def total(self): ...
"""


def test_a_node_of_an_abstract_class_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "path", [*sys.path])
    (tmp_path / "abstract_cart.py").write_text(SOURCE)
    (tmp_path / "shop.yaml").write_text("name: shop\nnodes: {carts: {kind: ./abstract_cart.py:Cart}}\n")

    with pytest.raises(UserError, match="Cart is abstract; implement total"):
        load(tmp_path / "shop.yaml")
