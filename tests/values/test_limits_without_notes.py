"""The notes that zactor adds to a value count only where the value fills a frame. No place drops them."""

import re

import pytest

from tests.values.places_with_a_limit import LINES, PLACES, Order, Status, order, through

pytestmark = [pytest.mark.costly, pytest.mark.platform]

# By place: the largest `pad`, and words of the error for one byte more. A size is that without the notes.
# It includes the names of the module and the file with the classes.
LARGEST = {
    "message": (8_376_253, "has 8388609 bytes; at most 8388608"),
    "reply": (8_376_255, "has 8388609 bytes; at most 8388608"),
    "stream": (8_372_200, "has 8384513 bytes, but the limit is 8384512"),
    "topic": (8_359_912, "has 8372225 bytes; at most 8372224"),
    "kept topic": (1_036_264, "it has not arrived"),
    "arrays": (4_383_202, "has 8388609 bytes; at most 8388608"),
    "map": (8_376_225, "has 8388609 bytes; at most 8388608"),
    "attribute": (49_405, "all attributes together may have 65,536"),
    "row": (1_032_472, "has 1,048,577 bytes, and at most 1,048,576"),
    "entity": (822_738, "an entity may have 16 MiB"),
    "timer": (8_310_760, "has 8,323,073 bytes, and at most 8,323,072"),
    "told": (8_310_760, "has 8,323,073 bytes, and at most 8,323,072"),
    "outbox": (7_444_228, "10,000 messages or 64 MiB"),
    "kept answer": (8_310_760, "has 8,323,073 bytes, and at most 8,323,072"),
    "argument": (905_279, "has 921,601 bytes, and at most 921,600"),
    "item": (904_497, "has 921,601 bytes, and at most 921,600"),
    "feed": (821_757, "it has not arrived"),
    "idempotency": (7_444_010, "has 64 MiB of kept answers already"),
    "input": (905_497, "has 921,601 bytes, and at most 921,600"),
    "step": (905_497, "has 921,601 bytes, and at most 921,600"),
    "history": (882_518, "has 12 MiB, which is the most"),
    "signal": (905_497, "has 921,601 bytes, and at most 921,600"),
    "signals": (822_757, "16 MiB of signals wait"),
    "ask": (8_310_618, "has 8,323,073 bytes, and at most 8,323,072"),
    "answer": (905_497, "has 921,601 bytes, and at most 921,600"),
    "result": (905_497, "has 921,601 bytes, and at most 921,600"),
    "parked": (822_701, "8 MiB of results wait"),
}
# A node sends the gateway a description of the message's class, too. It names `NDArray`, whose text
# depends on the version of NumPy, and is longest in 2.4.
ARRAYS_LOSS_MAX = 184

WITHOUT_ROOM = {"message", "reply", "stream", "topic", "arrays", "map", "timer", "told", "kept answer", "ask"}
"""The places whose largest value fills a frame, which has no room for notes."""

NOTES_BYTES_MAX = 17_600

places = pytest.mark.parametrize("place", PLACES)


@places
def test_the_largest_value_passes(virtual, place):
    pad, _ = LARGEST[place]
    pad -= ARRAYS_LOSS_MAX if place == "arrays" else 0
    pad -= NOTES_BYTES_MAX if place in WITHOUT_ROOM else 0

    arrived = through(virtual, place, pad)

    assert isinstance(arrived, Order), arrived
    assert (len(arrived.text), arrived.lines, arrived.statuses) == (pad, order(0).lines, [Status.PAID] * LINES)
    assert "comment" not in arrived.lines[0].model_fields_set


@places
def test_a_larger_value_is_refused(virtual, place):
    pad, words = LARGEST[place]
    if place in WITHOUT_ROOM:  # it would fit without its notes
        assert re.split(r"\d bytes", words)[1] in through(virtual, place, pad - ARRAYS_LOSS_MAX)
    else:
        assert words in through(virtual, place, pad + 1)
