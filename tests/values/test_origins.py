"""A subclass in a field of its base reaches a receiver that has never imported it, or is refused by its sender."""

from __future__ import annotations

import importlib
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from zactor.values.wire import codec, origins

GIFT = "import dataclasses, goods\n@dataclasses.dataclass\nclass Gift(goods.Item):\n    note: str\n"
FILES = {
    "shop/goods.py": "import dataclasses, zactor\n@dataclasses.dataclass\nclass Item:\n    name: str\n"
    "class Buy(zactor.Message[None]):\n    items: list[Item]\n",
    **dict.fromkeys(
        ("shop/beside.py", "shop/billing/below.py", "scripts/elsewhere.py"),
        "import dataclasses, goods\n@dataclasses.dataclass\nclass Gift(goods.Item):\n    note: str\n",
    ),
}
MODULES = ("goods", "beside", "below", "billing", "billing.below", "elsewhere")


@pytest.fixture
def process(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[..., Any]]:
    """Returns a function that forgets all these modules, and imports `goods` with some folders on the path."""
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    path = list(sys.path)

    def forget() -> None:
        origins._root_of.cache_clear()
        for name in MODULES:
            sys.modules.pop(name, None)

    def start(*folders: str) -> Any:
        forget()
        monkeypatch.setattr(sys, "path", [*path, *(str(tmp_path / each) for each in ("shop", *folders))])
        return importlib.import_module("goods")

    yield start
    forget()


def written(goods: Any, module: str) -> bytes:
    return codec.encoded(codec.packed(goods.Buy(items=[importlib.import_module(module).Gift("tea", "hi")]), goods.Buy))


def item_in(goods: Any, body: bytes) -> Any:
    return codec.read(codec.decoder(goods.Buy), goods.Buy, body).items[0]


@pytest.mark.parametrize("module", ["beside", "below"])
def test_a_subclass_in_the_folders_of_its_base_is_found(process: Any, module: str) -> None:
    sender = process("shop/billing")
    body = written(sender, module)
    assert item_in(sender, body) == sys.modules[module].Gift("tea", "hi")

    item = item_in(process(), body)

    assert (type(item).__name__, item.note) == ("Gift", "hi")


def test_a_subclass_from_another_folder_is_refused_when_it_is_sent(process: Any) -> None:
    with pytest.raises(TypeError, match=r"Buy\.items: .* cannot import elsewhere\.Gift .*: move it into .*shop"):
        written(process("scripts"), "elsewhere")


def test_the_folders_of_pythonpath_count_as_installed(process: Any, tmp_path: Path, monkeypatch: Any) -> None:
    monkeypatch.setenv("PYTHONPATH", str(tmp_path / "scripts"))
    body = written(process("scripts"), "elsewhere")

    assert item_in(process("scripts"), body).note == "hi"


def test_a_number_that_would_not_be_equal_is_refused() -> None:
    class Euros(int):
        __hash__ = int.__hash__

        def __eq__(self, other: object) -> bool:
            return isinstance(other, Euros) and int(self) == int(other)

    for value in (Euros(5), np.datetime64("2026-03-02", "ns"), np.timedelta64(5, "ns"), np.longdouble(1) / 3):
        with pytest.raises(TypeError, match="cannot be sent"):
            codec.encoded(value)
    assert codec.decode_any(codec.encoded([np.float32(0.5), np.int64(3), np.bool_(1)])) == [0.5, 3, True]
