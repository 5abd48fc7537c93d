"""The scanner finds each import of a source, and says under which conditions it runs."""

import pytest

from zactor.topology.plugins.import_scan import Import, ImportPlace, imports_in, top_level_names

SOURCE = b"""
import top.inner, other
from ..shop.rates import vat
if TYPE_CHECKING:
    import for_types
else:
    import at_run_time
try:
    from . import sibling
except ImportError:
    import as_script
def handler():
    import late
    importlib.import_module("called"), importlib.import_module(".relative"), importlib.import_module(name)
"""


def test_an_import_has_its_parts_and_its_line():
    assert imports_in(SOURCE)[2] == Import("shop.rates", "vat", 2, 3, ImportPlace(), is_certain=True)


def test_each_import_has_its_conditions():
    assert {each.dotted: (each.is_certain, each.place) for each in imports_in(SOURCE)} == {
        "top.inner": (True, ImportPlace()),
        "other": (True, ImportPlace()),
        "shop.rates.vat": (True, ImportPlace()),
        "for_types": (False, ImportPlace(is_conditional=True, never_runs=True)),
        "at_run_time": (False, ImportPlace(is_conditional=True)),
        "sibling": (False, ImportPlace(is_conditional=True)),
        "as_script": (False, ImportPlace(is_conditional=True, is_fallback=True)),
        "late": (False, ImportPlace()),
    }


def test_a_call_counts_on_request_if_it_names_its_module_in_full():
    calls = set(imports_in(SOURCE, with_calls=True)) - set(imports_in(SOURCE))

    assert [each.dotted for each in calls] == ["called"]


def test_the_search_by_lines_finds_the_same_absolute_imports():
    parsed = {each.module.partition(".")[0] for each in imports_in(SOURCE) if not each.level}

    assert set(top_level_names(SOURCE)) == parsed


@pytest.mark.parametrize("source", [b"import a\ndef (", b"import a\0", b"\xff\xfei\0m\0"])
def test_invalid_python_has_no_imports(source):
    assert imports_in(source) == ()
