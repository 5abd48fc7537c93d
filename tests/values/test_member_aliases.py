"""An alias of an enum's member stands for that member only if it is the member's own name on one side."""

from enum import Enum

import pytest

from zactor.values.storing.members import UnknownMember, label_of, labelled_member


def received(written, present, *, is_stored=False):
    member = Enum("Version", written)(2)
    return labelled_member(Enum("Version", present), 2, label_of(member), is_stored=is_stored).name


def test_a_renamed_member_does_not_follow_an_alias_that_has_moved():
    with pytest.raises(UnknownMember, match="V2 was sent"):
        received({"V2": 2, "LATEST": 2}, {"SECOND": 2, "THIRD": 3, "LATEST": 3})


def test_a_former_name_finds_its_member_in_both_directions():
    assert received({"V2": 2}, {"FIRST": 2, "SECOND": 3, "V2": 3}) == "SECOND"
    assert received({"SECOND": 2, "V2": 2}, {"V2": 1, "V3": 2}) == "V2"


def test_only_a_stored_member_may_have_been_renamed_without_an_alias():
    versions = {"HOLD": 1, "REFUND": 2}, {"HOLD": 1, "CHARGE": 2}

    assert received(*versions, is_stored=True) == "CHARGE"
    with pytest.raises(UnknownMember, match="REFUND = NEW_NAME"):
        received(*versions)
