"""An export has the actor's own state and nothing of its peers, and only a whole one is taken. Pure."""

from __future__ import annotations

import pytest

from tests.stateful.durable.test_values import Point
from zactor import Refused
from zactor.errors import Corrupt
from zactor.stateful.durable import export
from zactor.stateful.durable.entries import SHAPES, Entries, with_shapes
from zactor.stateful.durable.export import pieces_of, read_copy, write_copy
from zactor.stateful.durable.operating import COPIES_MAX, ExportsInFlight
from zactor.stateful.durable.timers import Timer

LEAST = {"c": ("Till", 1), "a": b"\x80", "z": (7, 0)}
TIMER = Timer(5, 5, ("Tick", b""))
OWN = LEAST | {"r1.1": (b"key", b"value"), "t1": TIMER.entry(), "nt": 1, "lTick": b"layout", "F": b"head"}


def test_an_export_has_no_inbox_outbox_session_or_parked_message() -> None:
    of_peers = dict.fromkeys(("e", "nob", "o1 b", "hb", "pb", "s$1", "q1 $1", "ikey", "f", "x1", "nx", "k", "w"), 1)

    assert read_copy(write_copy(Entries(OWN | of_peers))).values == OWN


def test_an_export_that_is_cut_or_changed_anywhere_is_refused() -> None:
    content = write_copy(Entries(OWN))

    for index in range(len(content)):
        for damaged in (content[:index], content[:index] + bytes([content[index] ^ 1]) + content[index + 1 :]):
            with pytest.raises(Corrupt):
                read_copy(damaged)


@pytest.mark.parametrize(
    "values", [*({name: OWN[name] for name in OWN if name != each} for each in LEAST), OWN | {"tx": TIMER.entry()}]
)
def test_an_export_without_a_needed_entry_or_with_a_nameless_timer_is_refused(values) -> None:
    with pytest.raises(Corrupt, match="damaged"):
        read_copy(write_copy(Entries(values)))


@pytest.mark.parametrize(
    "more",
    [
        {},
        {SHAPES: with_shapes(None, frozenset([Point]))},
        {"t1": TIMER.entry()},
        {"t1": TIMER._replace(line="@daily").entry()},
        {"F": b"head"},
    ],
)
def test_an_export_is_read_back_and_one_of_a_later_format_is_refused(monkeypatch, more) -> None:
    content = write_copy(Entries(LEAST | more))
    number = export.FORMAT

    assert read_copy(content).values == LEAST | more
    monkeypatch.setattr(export, "FORMAT", number - 1)
    with pytest.raises(Corrupt, match=f"the saved state has format {number}"):
        read_copy(content)


def test_the_pieces_of_two_commands_do_not_mix_and_a_restart_refuses_the_rest(monkeypatch) -> None:
    monkeypatch.setattr(export, "PIECE_SIZE", 20)
    content = write_copy(Entries(OWN))
    *first, last = pieces_of(content)
    exports = ExportsInFlight("till")
    exports.put("@one", first[0])  # this command begins again

    assert {exports.put(sender, piece) for piece in first for sender in ("@one", "@other")} == {None}
    assert [exports.put(sender, last) for sender in ("@one", "@other")] == [content] * 2
    with pytest.raises(Refused, match="was restarted during the transfer"):
        ExportsInFlight("till").put("@one", last)


def test_a_reader_gets_the_pieces_of_one_moment_unless_too_many_began_later() -> None:
    exports = ExportsInFlight("till")
    for number in range(COPIES_MAX + 1):
        assert exports.get(f"@{number}", 0, lambda: [b"ab", b"c", b"d"]) == (b"ab", 4)

    assert [exports.get("@1", offset, lambda: [b"newer"]) for offset in (2, 3)] == [(b"c", 4), (b"d", 4)]
    with pytest.raises(Refused, match="too many exports"):
        exports.get("@0", 2, lambda: [b"newer"])
