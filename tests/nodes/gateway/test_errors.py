"""An error says "not handled" only if no node has begun the request. A body is refused just past its limits."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import msgpack
import pytest

from nodes.gateway import bodies
from nodes.gateway.errors import GatewayError, error_of
from nodes.gateway.service import GatewayService
from zactor.errors import ActorFailed, ActorStopped, AskTimeout, ConnectionLost, Corrupt, Overloaded


def lost(*, sent: bool) -> ConnectionLost:
    failure = ConnectionLost("hush")
    failure.sent = sent
    return failure


@pytest.mark.parametrize(
    ("failure", "status"),
    [
        (Overloaded("hush"), 503),
        (lost(sent=False), 503),
        (lost(sent=True), 502),
        (ActorStopped("hush"), 502),
        (AskTimeout("hush"), 504),
        (ActorFailed("hush"), 500),
        (Corrupt("hush"), 500),
        (KeyError("hush"), 500),
    ],
    ids=lambda value: type(value).__name__,
)
def test_only_a_request_that_was_not_begun_gets_503_and_no_failure_shows_its_text(
    failure: Exception, status: int
) -> None:
    error = error_of(failure, {})

    assert (error.status, "not handled" in str(error), "hush" in str(error)) == (status, status == 503, False)


# --- bodies
FORMS = pytest.mark.parametrize(
    "read",
    [
        lambda value: bodies.bounded_json(json.dumps(value).encode()),
        lambda value: bodies.unpacked(msgpack.packb(value)),
    ],
    ids=["json", "msgpack"],
)


def status(read: Callable[[Any], object], value: object) -> int:
    try:
        read(value)
    except GatewayError as error:
        return error.status
    return 200


def nested(depth: int) -> Any:
    value: Any = []
    for level in range(depth - 1):
        value = [value] if level % 2 else {'"]]\\': value}
    return value


@FORMS
def test_a_body_may_be_64_levels_deep_whatever_its_texts_have(read: Any) -> None:
    values = [nested(bodies.DEPTH_MAX), nested(bodies.DEPTH_MAX + 1), [[]] * 100, ["[" * 100]]

    assert [status(read, each) for each in values] == [200, 400, 200, 200]


@FORMS
def test_the_lists_and_maps_of_a_body_are_counted_together(read: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bodies, "CONTAINERS_MAX", 101)

    assert [status(read, [[], {}] * 50 + more) for more in ([], [{}])] == [200, 413]


@pytest.mark.parametrize("read", [bodies.bounded_json, bodies.unpacked])
def test_a_body_may_have_its_last_byte(read: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bodies, "MESSAGE_SIZE_MAX", 4)

    assert [status(read, msgpack.packb(text)) for text in ("abc", "abcd")] == [200, 413]


@pytest.mark.parametrize("denial", [Overloaded("full"), ConnectionLost("away", "not sent")], ids=repr)
def test_a_tell_that_has_left_is_no_503_if_the_question_for_its_arrival_is_not_sent(denial):
    async def taken(_process, _timeout_s):
        raise denial

    client = SimpleNamespace(taken=taken, book=SimpleNamespace(nodes={"counter": "server"}))
    service = SimpleNamespace(client=client, timeout_s=5)

    with pytest.raises(ConnectionLost) as failure:
        asyncio.run(GatewayService._arrival(service, SimpleNamespace(node="counter"), asyncio.sleep(0)))

    assert error_of(failure.value, {}).status == 502
