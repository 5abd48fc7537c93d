"""Names that are no plain text: each has one spelling in the namespace, which gives it back."""

from __future__ import annotations

import os

import pytest
from hypothesis import given
from hypothesis import strategies as st

from nodes.files import operations as op
from nodes.files.escaping import PAIRS, spell, spelled, unspell, unspelled
from nodes.files.messages import BadPath
from nodes.files.paths import NAME_SIZE_MAX, split


@given(st.binary(min_size=1, max_size=255).filter(lambda name: not {0, 47} & {*name} and name not in (b".", b"..")))
def test_any_name_of_linux_is_spelled_and_comes_back(name: bytes) -> None:
    here = os.fsdecode(name)

    there = spell(here)

    assert unspell(there) == here
    if len(there.encode()) <= NAME_SIZE_MAX:
        assert split(f"/{there}") == [there.encode()]


def test_names_that_are_texts_are_spelled_as_they_are() -> None:
    for name in ("notes.txt", "caf\xe9", "e\u0301", "\U0001f4c1", "a\u2028b", "\ue000"):
        assert spell(name) == name
        assert unspell(name) == name


def test_a_name_of_an_old_disk_may_have_half_the_bytes() -> None:
    name = os.fsdecode("от\u0447\u0451т за квартал ".encode("cp1251") * 6)

    assert len(name) == 102
    assert len(spell(name).encode()) <= NAME_SIZE_MAX


def test_the_names_in_changes_and_answers_are_spelled() -> None:
    rename = op.Rename("/Icon\r", "/caf\udce9")
    said = ((chr(PAIRS), b"a"),)
    stat = op.Stat(spell("caf\udce9"), 1, "link", 1, 0o777, 0, 0, spell("Icon\r"), said)

    there = spelled(rename)

    assert (unspell(there.path), unspell(there.to)) == (rename.path, rename.to)
    assert split(there.path) + split(there.to)
    plain = op.Create("/a")
    assert spelled(plain) is plain
    page = unspelled(op.Page((stat,), more=False))
    assert (page.items[0].name, page.items[0].target, page.items[0].attributes) == ("caf\udce9", "Icon\r", said)
    denied = unspelled(op.Denied("files.NotFound", f"there is no /{stat.name}"))
    assert denied.text == "there is no /caf\udce9"


def test_what_no_file_is_called_is_refused() -> None:
    with pytest.raises(BadPath, match="not valid Unicode"):
        spell("/\ud800")
    with pytest.raises(BadPath, match="control character"):
        split(spell("/a\0b"))
