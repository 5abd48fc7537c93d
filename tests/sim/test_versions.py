"""Trials in which processes talk by other versions of their messages after each restart."""

from __future__ import annotations

import pytest

from tests.sim.versions import result_of
from zactor.message import decoder

pytestmark = pytest.mark.costly


@pytest.mark.extra(but_every=3)
def test_no_field_is_misread_and_each_message_is_handled_or_counted() -> None:
    result = result_of(0)

    assert (result.verdict, result.because) == ("ok", "")


def test_fields_that_are_found_by_their_place_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zactor.kernel.versions.mapping_decoder", lambda kind, _how: decoder(kind))

    assert "was misread" in result_of(0).because
