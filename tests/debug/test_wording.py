"""Which differences in the text of an error a replay accepts as an older wording of zactor."""

from __future__ import annotations

import weakref
from collections import defaultdict
from dataclasses import dataclass

import pytest

from zactor import Message, Refused
from zactor.debug.wording import is_reworded
from zactor.kernel.actors.raised import raised_errors, remember_places
from zactor.kernel.asking.asks import unsendable_answer
from zactor.recording.objects import error_of
from zactor.storage.journal import RECORD_SIZE_MAX, record
from zactor.values.stored import dumps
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


class Basket(Message[None]):
    content: object


def wrapped_twice() -> Exception:
    """Return an error with the text `Basket.content: Basket.content: a defaultdict ...: FACTORIES`."""
    return raised_by(dumps, Basket(content=Basket(content=defaultdict(print))))


@pytest.mark.parametrize(
    ("recorded", "is_accepted"),
    [
        ("Unkeepable: Basket.content: Basket.content: old words: {factories}", True),
        ("Unkeepable: in content of Basket, old words for {factories}", True),
        ("Unkeepable: in content of Box, old words for {factories}", False),
        ("Unkeepable: Basket.content: Basket.content: old words: list", False),
        ("Unkeepable: Basket.content: Basket.other: old words: {factories}", False),
        ("Unkeepable: Box.content: Basket.content: old words: {factories}", False),
        ("Unkeepable: Basket.content: {today}", False),
        ("TypeError: Basket.content: Basket.content: old words: {factories}", False),
    ],
)
def test_wrapped_errors_may_have_other_words_but_no_other_values(recorded, is_accepted):
    error = wrapped_twice()
    recorded = recorded.format(factories=str(error).rpartition(": ")[2], today=error)

    assert is_reworded(error, recorded, "0.6.0") == is_accepted


def test_an_error_within_an_actor_failed_may_have_other_words_and_is_not_kept_alive():
    error = wrapped_twice()
    failure = unsendable_answer("desk", error)
    recorded = str(failure).replace("a defaultdict", "old words")
    reference = weakref.ref(error)
    del error

    assert reference() is None
    assert is_reworded(failure, recorded, "0.6.0")
    assert not is_reworded(failure, recorded.replace("desk", "till"), "0.6.0")


def test_the_words_of_a_user_count_around_an_error_of_zactor():
    def wrap() -> None:
        try:
            dumps(defaultdict(print))
        except TypeError as problem:
            raise Refused(f"closed {problem}") from None

    error = raised_by(wrap)

    assert not is_reworded(error, str(error).replace("closed", "closed today"), "0.6.0")


class Checked(Message[None]):
    items: list[int]

    def __post_init__(self) -> None:
        if self.items:
            raise ValueError("closed")


def test_the_words_of_a_user_count_within_an_error_of_zactor():
    checked = Checked(items=[])
    checked.items.append(1)
    error = raised_by(dumps, Basket(content=checked))

    assert "(closed)" in str(error)
    assert not is_reworded(error, f"Unkeepable: {error}".replace("closed", "closed today"), "0.6.0")


def test_a_rebuilt_error_of_a_user_needs_no_hash():
    @dataclass
    class Declined(Exception):
        code: int

    error = error_of(Declined, [], "a text that its attributes do not give", {"code": 402})

    remember_places(error)

    assert raised_errors(error) == []


def test_an_error_whose_class_names_no_module_is_a_users_error():
    assert raised_errors(type("Generated", (Exception,), {"__module__": None})("no")) == []
