"""Which differences in the text of an error a replay accepts as an older wording of zactor."""

from __future__ import annotations

import pytest

from zactor import Refused
from zactor.debug.wording import is_reworded
from zactor.storage.journal import RECORD_SIZE_MAX, record
from zactor.world import List, check_file_name

OLD = "ValueError: 'a//b' is no name for a file here"


def raised_by(function, *values) -> Exception:
    try:
        function(*values)
    except Exception as error:
        return error
    raise AssertionError("nothing was raised")


@pytest.mark.parametrize(
    ("version", "is_accepted"), [("", True), ("0.5.0", True), ("0.6.0", True), ("0.7.0", False), ("0.10.0", False)]
)
def test_only_older_releases_may_have_other_words(version, is_accepted):
    assert is_reworded(raised_by(check_file_name, List(folder="desk", file="a//b")), OLD, version) == is_accepted


@pytest.mark.parametrize("recorded", [OLD.replace("ValueError", "TypeError"), OLD.replace("a//b", "@a")])
def test_another_class_or_value_differs(recorded):
    assert not is_reworded(raised_by(check_file_name, List(folder="desk", file="a//b")), recorded, "0.6.0")


def test_a_value_must_be_whole_and_in_its_place():
    size = RECORD_SIZE_MAX + 1
    error = raised_by(record, bytes(size))

    assert is_reworded(error, f"{size} is above {RECORD_SIZE_MAX}", "0.6.0")
    assert not is_reworded(error, f"{size}0 is above {RECORD_SIZE_MAX}", "0.6.0")
    assert not is_reworded(error, str(error).replace(str(size), f"over {size}"), "0.6.0")


def test_the_words_of_a_user_always_count():
    def refuse() -> None:
        raise Refused("closed")

    assert not is_reworded(raised_by(refuse), "closed today", "0.6.0")
    assert not is_reworded(Refused("closed"), "closed today", "0.6.0")
