"""What the log says of lost sessions and of dead letters, and at which level."""

from __future__ import annotations

from typing import Any

import pytest

from tests.kernel.raw import RawClient
from tests.kernel.test_sessions import Item, peer, two
from zactor.kernel.asking.cancelling import TAKEN_BACK
from zactor.kernel.cell import Mail
from zactor.kernel.delivery.peers import PROGRAM
from zactor.message import format_id
from zactor.sim.virtual import Virtual


def logged(virtual: Virtual, event: str, *names: str) -> list[tuple[Any, ...]]:
    return [(level, *map(fields.get, names)) for level, _, each, fields in virtual.logs if each == event]


@pytest.mark.parametrize(
    ("case", "levels"),
    [
        ("plain", ["warning", "warning", "warning"]),
        ("warned before", ["debug", "info", "info"]),
        ("we leave", [None, "warning", "warning"]),
        ("it leaves", [None, "warning", "warning"]),
        ("client", [None, None, None]),
        ("client of a live process", [None, None, "warning"]),
    ],
)
def test_a_lost_session_is_logged_by_what_it_cost_and_whether_it_was_expected(case: str, levels: list[Any]) -> None:
    for level, (waiting, in_flight) in zip(levels, [(0, 0), (2, 0), (0, 2)], strict=True):
        virtual, front, _, outside = two()
        RawClient(virtual, front).hello(expected="front")
        target, name = ("@raw/1", PROGRAM) if "client" in case else ("far", "back")
        link = front.peers.link_to(target)
        for _ in range(waiting + in_flight):
            outside.ask(outside.to(target), Item(number=1))
        if in_flight:
            front.peers.flush()
        if case == "it leaves":
            link.hear_bye((0, 0))
        front.peers.leaving = case == "we leave"
        front.peers.warned_of = {"back"} if case == "warned before" else set()
        front.hooks.on_losses = (lambda _dead, _lost: None) if "live" in case else None

        front.peers.lose(link, "the cable broke")

        events = logged(virtual, "peer_lost", "peer", "outbox", "lost_at_most", "subscribers")
        assert events == ([(level, name, waiting, in_flight, None)] if level else [])
        assert dict(front.peers.lost_messages) == ({name: 2} if in_flight else {})
        assert "@raw" not in front.peers.warned_of


@pytest.mark.parametrize(
    ("event", "quiet"),
    [
        (lambda _kernel: None, []),
        (lambda kernel: kernel.peers.mend("back", "the cable broke"), ["peer lost"]),
        (lambda kernel: kernel.peers.lose(peer(kernel), "it is gone", final=True), []),
        (lambda kernel: peer(kernel).hear_bye((0, 0)), ["peer lost", "stopped"]),
        (lambda kernel: peer(kernel).close("back has stopped"), ["peer lost", "stopped"]),
        (lambda kernel: peer(kernel).lose("back has stopped"), []),
        (lambda kernel: kernel.peers.leave(), ["peer lost", "stopped"]),
        (lambda kernel: kernel.stopping.stop_node("near", "a test"), ["peer lost", "stopped"]),
        (lambda kernel: (kernel.peers.leave(), kernel.life.end(None, "it has failed")), []),
    ],
)
def test_a_dead_letter_is_no_warning_if_an_orderly_stop_or_a_warning_explains_it(event, quiet: list[str]) -> None:
    _, front, _, _ = two()
    front.ledger.has_topics = True

    event(front)

    assert [each for each in ("peer lost", "stopped", "full") if front.ledger.level(each, "far") == "info"] == quiet


def test_the_log_and_the_owner_get_each_dead_letter_but_none_that_is_sent_again(monkeypatch) -> None:
    monkeypatch.setattr("zactor.kernel.delivery.ledger.SUMS_MAX", 1)
    (virtual, front, _, _), told = two(), []
    front.hooks.on_losses = lambda dead, _lost: told.append(dead)

    for cause, root in [(0, 0), *[(2, 1)] * 11]:
        front.ledger.add_mail("full", Mail(Item(number=0), 3, cause, root, 0, "near"), "far")
    front.ledger.add(TAKEN_BACK, "Item", "near", "far", 4)
    front.ledger.close()

    first, *others = logged(virtual, "dead_letter", "cause", "root")
    assert (first, others) == (("warning", None, format_id(3)), [("warning", format_id(2), format_id(1))] * 9)
    assert (logged(virtual, "dead_letters", "sender", "more"), told[-1]) == ([("warning", "near", 2)], {"full": 12})
