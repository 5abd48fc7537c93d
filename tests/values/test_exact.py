"""The exact JSON form tells all values apart."""

from __future__ import annotations

import itertools
import json
import re

import pytest

from tests.docs.pages import page_of
from tests.stateful.durable.harness import Ground
from tests.values.samples import module, picture, table
from tests.values.test_every_way import MORE, generated
from zactor.stateful.durable.export import exact_attributes_of
from zactor.values.input.exact import exact_json

pytestmark = pytest.mark.platform

ALIKE = """
'1.0', b'1.0', 'MS4w', 1, 1.0, 'nan', 'NaN', [1], (1,), {1}, deque([1]), {'1': 'a'}, {'$Decimal': '1.0'}, 'red', [1, 2],
{'$dict': [[1, 'a']]}, {'units': 5}, {'a': 1}, Counter(a=1), defaultdict(int, a=1), defaultdict(list, a=1), '***', 200,
OrderedDict(a=1, b=2), OrderedDict(b=2, a=1), 'store/0', 'scans/new', numpy.zeros(2), numpy.zeros((1, 2)), [0.0, 0.0],
numpy.zeros(2, 'i8'), datetime(2026, 10, 25, 2, 30, tzinfo=ZoneInfo('Europe/Berlin')), 'a@example.org', None, 'null'
"""


def test_two_different_values_never_look_alike() -> None:
    sources = [row.example for row in table() if row.is_kept and "Table" not in row.type]
    values = module(f"values = [{', '.join([*sources, *itertools.chain(*MORE.values()), ALIKE])}]").values
    values += [generated(seed).make() for seed in range(10)]
    seen = {}
    for value in values:
        json.loads(shown := exact_json(value))
        assert picture(seen.setdefault(shown, value)) == picture(value)
        assert b"token" not in shown
        assert b"token".hex().encode() not in shown
    assert len(seen) > 100


def test_the_examples_of_the_manual_hold() -> None:
    text = page_of("values").read_text().partition("| value | with `--exact` |")[2].partition("\n\n")[0]
    rows = re.findall(r"^\| `(.+)` \| `(.+)` \|$", text, re.MULTILINE)

    assert [exact_json(module(f"value = {source}").value).decode() for source, _ in rows] == [each for _, each in rows]
    assert len(rows) > 5


def test_a_state_is_shown_with_the_types_of_its_rows() -> None:
    ground = Ground()
    ground.ask("self.table[1] = b'a'; self.table['1'] = 'YQ=='; self.seen = (Table(),);")

    shown = json.loads(json.dumps(exact_attributes_of(ground.cell("a").durable.entries)))

    assert shown["table"] == {"$Table": {"$dict": [[1, {"$bytes": "YQ=="}], ["1", "YQ=="]]}}
    assert shown["seen"] == {"$tuple": [{"$Table": {}}]}
