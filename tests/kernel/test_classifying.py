"""How the kernel classifies and describes addresses, mail, answers and children."""

import pytest

from tests.kernel.basics import Break, one_node
from zactor import Actor, ActorStopped, Unhandled
from zactor.kernel.addresses import channel_of, place_in, slot_of
from zactor.kernel.asking.numbered import unless_durable
from zactor.kernel.cell import Mail, is_shielded
from zactor.kernel.queries.descriptions import ShownAnswer, described, shown
from zactor.kernel.streaming.stream_parts import PART_BYTES, StreamPart


@pytest.mark.parametrize(
    ("function", "value", "result"),
    [
        (place_in, [("a", 1), ("b", 2), ("", 3)], None),
        (channel_of, "carts:7", f"carts#{slot_of('7')}"),
        (is_shielded, Mail(None, 1, 0, 1, 0, "shop"), False),
        (lambda kind: described(kind).listed(), Break, "no fields"),
        (lambda answer: shown(answer, is_exact=True), "a", ShownAnswer('"a"', None)),
        (lambda size: StreamPart(0, 1, bytes(size), (), None).is_large, PART_BYTES, False),
    ],
)
def test_a_function_gives_its_documented_result(function, value, result):
    assert function(value) == result


@pytest.mark.parametrize(("name", "error"), [("it", Unhandled), ("it/gone", Unhandled), ("nobody", ActorStopped)])
def test_a_child_is_known_to_be_plain_even_if_it_does_not_run(name, error):
    _, kernel = one_node("it", Actor)

    assert type(unless_durable(kernel, name)) is error
