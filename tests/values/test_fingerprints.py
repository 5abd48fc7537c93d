"""Equal arguments have one digest in every process, others have another one, and making it harms nothing."""

from __future__ import annotations

import io
import operator
import random
import threading
import urllib.request
import zoneinfo
from email.message import EmailMessage
from typing import Any
from xml.etree import ElementTree

import numpy
import pytest

from tests.values.samples import module
from zactor import Secret
from zactor.values.storing.fingerprints import digest_of_argument


class Nowhere:
    secrets = ("hunter2",)

    def parts_of_function(self, function: Any) -> Any:
        return (function.__qualname__,), []

    def names_of_global(self, _value: Any) -> tuple[str, ...]:
        return ()

    places_of = names_of_global


def digest(value: Any) -> int:
    return digest_of_argument(value, 0, Nowhere())


LEAVES = [
    "None", "True", "1", "2", "1.5", "'1'", "b'1'", "10**30", "'\\udc80'", "Decimal('1.10')", "date(2026, 3, 2)",
    "UUID(int=5)", "Path('a')", "Ref('b')", "Colour.RED", "Money(5)", "Money(6)", "Point(1, 2)", "Point(2, 1)",
    "numpy.arange(3)", "numpy.arange(4)", "range(3)", "Page[Money](items=[Money(5)])", "ValueError('no')", "len",
]  # fmt: skip


def expression(rng: random.Random, depth: int, order: random.Random) -> str:
    """Return the source of a random value. `order` decides only the order of keys."""
    if not depth or rng.random() < 0.3:
        return rng.choice(LEAVES)
    items = [expression(rng, depth - 1, order) for _ in range(rng.randint(1, 3))]
    if rng.random() < 0.5:
        return f"[{', '.join(items)}]"
    pairs = [f"{index}: {item}" for index, item in enumerate(items)]
    order.shuffle(pairs)
    return f"{{{', '.join(pairs)}}}"


def test_random_values_have_the_same_digest_only_if_they_are_equal() -> None:
    names = vars(module("", "fingerprinted"))
    by_digest: dict[int, str] = {}
    for seed in range(300):
        first, same = (expression(random.Random(seed), 3, random.Random(order)) for order in (1, 2))
        in_order = expression(random.Random(seed), 3, InOrder())

        assert digest(eval(first, names)) == digest(eval(same, names)), seed
        assert by_digest.setdefault(digest(eval(first, names)), in_order) == in_order, seed


class InOrder(random.Random):
    def shuffle(self, _items: Any) -> None:
        pass


def test_the_fast_path_for_runs_without_secrets_gives_the_same_digests() -> None:
    code = module("@dataclasses.dataclass\nclass Pair:\n    right: Any\n    left: Any")
    without_secrets = Nowhere()
    without_secrets.secrets = ()
    leaves = [None, True, 1, -1.5, "1", "é", b"1", 10**30, "\udc80", [1], code.Pair(1, 2)]

    for leaf in leaves:
        for value in (leaf, [leaf, 2], (leaf,), code.Pair(leaf, "tea")):
            assert digest_of_argument(value, 0, without_secrets) == digest(value), value


def test_a_digest_is_stored_and_so_never_changes() -> None:
    names = vars(module("", "fingerprinted"))

    assert digest(eval(f"[{', '.join(each for each in LEAVES if each != 'len')}, {{'b', 'a'}}]", names)) == 2722379337


def mail_to(name: str) -> EmailMessage:
    mail = EmailMessage()
    mail["To"] = name
    mail.set_content("Hello")
    return mail


MAKERS = {
    "mail": mail_to,
    "text file": io.StringIO,
    "binary file": lambda name: io.BytesIO(name.encode()),
    "memory": lambda name: memoryview(name.encode()),
    "view": lambda name: {1: name}.values(),
    "iterator": lambda name: map(str, [name]),
    "zone": zoneinfo.ZoneInfo,
    "numpy's number": lambda name: numpy.int64(ord(name[0])),
    "request": lambda name: urllib.request.Request(f"http://localhost/{name}"),
    "XML": ElementTree.Element,
    "caller": operator.methodcaller,
}


@pytest.mark.parametrize("make", MAKERS.values(), ids=MAKERS)
def test_an_object_counts_by_content_that_no_attribute_shows(make) -> None:
    assert digest(make("UTC")) == digest(make("UTC")) != digest(make("CET"))


def test_secrets_do_not_count() -> None:
    assert digest({"token": Secret("one")}) == digest({"token": Secret("two")})
    assert digest("Bearer hunter2") == digest("Bearer ***") != digest("Basic hunter2")


class Broken:
    @property
    def __dict__(self) -> Any:
        raise RuntimeError


def test_a_digest_never_raises_and_reads_no_iterator() -> None:
    ring: list[Any] = []
    ring.append(ring)
    deep: list[Any] = []
    wide: list[Any] = [1]
    for _ in range(5000):
        deep = [deep]
    for _ in range(100):
        wide = [wide, wide]
    rows = iter([1, 2])

    for value in (ring, deep, wide, rows, Broken(), threading.Lock()):
        assert digest(value) == digest(value)
    assert list(rows) == [1, 2]
