"""A restart refuses a class that does not fit the settings and links with which its node runs."""

from __future__ import annotations

from typing import Any

import pytest

from tests.launchers.virtual_runs import built, node
from zactor import Actor, Ref, Refs
from zactor.deploys.checks.new_code import check_fit
from zactor.errors import UserError


class Bare(Actor):
    size: int = 0


class Needing(Actor):
    to: Ref


class Free(Actor):
    to: Ref | None = None


class Many(Actor):
    to: Refs


@pytest.mark.parametrize(
    ("kind", "facts", "refusal"),
    [
        (Bare, {"settings": {"size": 1}}, ""),
        (Bare, {"settings": {"size": "large"}}, "settings.size"),
        (Bare, {"settings": {"former": 1}}, "settings.former"),
        (Bare, {"to": "other"}, "no longer has the link `to`"),
        (Needing, {"to": "other"}, ""),
        (Needing, {}, "needs the link `to`"),
        (Free, {}, ""),
        (Many, {}, ""),
    ],
)
def test_each_node_of_a_process_must_fit_its_new_class(kind: type[Actor], facts: Any, refusal: str) -> None:
    topology = built(node("first"), node("n", **facts), node("other"), shared=["first", "n", "other"])
    kinds = {"first": Bare, "n": kind, "other": Bare}
    check_fit(topology, {"other": Bare})

    if refusal:
        with pytest.raises(UserError, match=f"^the new code of the node n .*{refusal}"):
            check_fit(topology, kinds)
    else:
        check_fit(topology, kinds)
