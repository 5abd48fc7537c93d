"""The core finds the platform by seams, and says what is missing without it."""

from __future__ import annotations

import pkgutil
import re
from pathlib import Path

import pytest

from zactor import Actor, UserError, seams
from zactor.classes import reading
from zactor.seams import Seam
from zactor.stateful import SEAMS

ROOT = Path(__file__).parents[2]


def test_each_seam_has_a_provider_and_each_provider_a_seam():
    sources = [each.read_text() for top in ("zactor", "nodes") for each in (ROOT / top).rglob("*.py")]
    declared = [name for source in sources for name in re.findall(r'^\w+: Seam\[[^=]*= Seam\(\s*"(\w+)"', source, re.M)]

    assert sorted(declared) == sorted(SEAMS)
    for name, where in SEAMS.items():
        assert Seam(name).find() is pkgutil.resolve_name(where)


def test_a_durable_class_says_what_is_missing(monkeypatch):
    monkeypatch.setattr(seams, "PLUGINS", ("zactor.deleted",))
    monkeypatch.setattr(reading, "DURABLE_CLASSES", Seam("durable_classes"))

    with pytest.raises(UserError, match=r"Counter has durable=True, which needs zactor's platform \(zactor/stateful"):

        class Counter(Actor, durable=True):
            pass


def test_a_provider_that_cannot_be_imported_does_not_count_as_missing(monkeypatch, tmp_path):
    (tmp_path / "broken_provider.py").write_text("import a_library_that_is_not_there")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setitem(SEAMS, "broken", "broken_provider:serve")
    monkeypatch.setitem(SEAMS, "deleted", "nodes.deleted.offline:serve")

    assert Seam("deleted").find() is None
    with pytest.raises(ModuleNotFoundError, match="a_library_that_is_not_there"):
        Seam("broken").find()
