"""A process that refuses to say who leads fails a node's messages only if no other process answers."""

from types import SimpleNamespace

import pytest

from zactor import Forbidden, Unhandled
from zactor.stateful.entities.routing.node_routes import NodeRoutes


@pytest.mark.parametrize("error", [Unhandled("carts is not keyed"), Forbidden("no right")])
@pytest.mark.parametrize(("answering", "is_refused"), [(["carts/0"], True), (["carts/0", "carts/1"], False)])
def test_a_refusal_counts_only_without_another_answer(error, answering, is_refused):
    refusals = []
    routes = SimpleNamespace(
        _asked=set(), _stopped=set(), _answers=dict.fromkeys(answering), _refuse_all=refusals.append
    )

    NodeRoutes._heard(routes, "carts/0", SimpleNamespace(error=error))

    assert refusals == ([error] if is_refused else [])
