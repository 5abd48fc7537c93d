"""An error that a test has got excuses no trouble of another node."""

import pytest

from zactor.account.troubles import Trouble
from zactor.testing.account import _tells_of


@pytest.mark.parametrize(
    ("asked", "is_seen"), [("store", True), ("store/1", True), ("store2", False), ("re-store", False)]
)
def test_an_error_excuses_only_the_node_that_it_names(asked, is_seen):
    trouble = Trouble(sort="dead_letter", kind="lost", what="lost", allow=("Put",), actor="store/1", at_s=1.0)

    assert _tells_of(trouble, f"ActorStopped: {asked} has stopped", True) is is_seen
