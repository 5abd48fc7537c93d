"""Watchers of a node with copies hear of each change of the leader once, whatever the order of the answers."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from zactor import AskTimeout, Down, Ref, Up
from zactor.kernel.addresses import Leaders
from zactor.stateful.entities.routing.leader_watch import FIRST_LEADER_NS, POLL_NS, SEARCH_NS, LeaderWatch

A, B, C = "box/0", "box/1", "box/2"


class Process:
    """The kernel around a watch. `asks` are the open questions, by process."""

    not_watchable = "{} is keyed".format

    def __init__(self, monkeypatch) -> None:
        monkeypatch.setattr(LeaderWatch, "watch", lambda watch, ref: watch._cell.watching.add(ref.name))
        monkeypatch.setattr(LeaderWatch, "unwatch", lambda watch, ref: watch._cell.watching.remove(ref.name))
        self.now_ns, self.names, self.asks, self.heard = 0, [A, B, C], {}, []
        self.routing = self.waits = self.watching = self
        self.watch = object.__new__(LeaderWatch)
        self.watch._cell = SimpleNamespace(kernel=self, watching=set())
        self.watch.__init__()
        self.watch.watchers["watcher"] = None
        self.watch.on_start()

    def instances(self, _node) -> list[str]:
        return self.names

    def run_for(self, _cause, function, *values):
        return function(*values)

    def ask(self, _cell, target, *_values) -> SimpleNamespace:
        assert target.name not in self.asks | self.watch._downs, "it asks a process that is up, and once at a time"
        return self.asks.setdefault(target.name, SimpleNamespace())

    def sleep(self, _cell, span_ns) -> SimpleNamespace:
        self.pause = SimpleNamespace(span_ns=span_ns)
        return self.pause

    def notice(self, _watcher, notice) -> None:
        assert isinstance(notice, Up) or notice.reason
        self.heard.append("up" if isinstance(notice, Up) else "final" if notice.final else "down")

    def poll(self) -> None:
        self.pause.notify(None)

    def answer(self, name: str, term: int | str | None) -> None:
        if term in ("down", "final"):
            self.watch.process_down(Down(ref=Ref(name), reason="it has ended", final=term == "final"))
        elif term == "up":
            self.watch.process_up(Up(ref=Ref(name)))
        elif term == "removed":
            self.names.remove(name)
        else:
            leaders = Leaders(1, is_keyed=term == "keyed", terms={0: term} if isinstance(term, int) else {})
            error = AskTimeout("") if term == "silent" else None
            self.asks.pop(name).notify(SimpleNamespace(value=leaders, error=error))
        self.poll()


@pytest.mark.parametrize(
    ("events", "heard"),
    [
        ([(A, 2), (B, None), (A, "silent"), (B, "final")], []),
        ([(B, 1)], []),
        ([(B, 3), (A, 2), (A, None)], ["down", "up"]),
        ([(A, 3)], ["down", "up"]),
        ([(A, None)], ["down"]),
        ([(A, "keyed")], ["final"]),
        ([(A, "final")], ["down"]),
        ([(A, "removed")], ["down"]),
        ([(A, "down"), (A, 2)], ["down"]),
        ([(A, "down"), (A, "up"), (A, 1)], ["down", "up"]),
        ([(B, "final"), (C, "down"), (A, "final")], ["down"]),
        ([(B, "final"), (C, "final"), (A, "final")], ["final"]),
        ([(B, "removed"), (C, "removed"), (A, "removed")], ["final"]),
    ],
)
def test_only_the_leader_or_a_higher_term_changes_what_watchers_know(monkeypatch, events, heard):
    process = Process(monkeypatch)

    for event in [(A, 2), *events]:
        process.answer(*event)

    assert (process.heard, process.watch._cell.watching) == (["up", *heard], set(process.names))


def test_a_node_without_a_first_leader_is_down_after_a_while_since_its_last_process_came(monkeypatch):
    process = Process(monkeypatch)
    process.now_ns = FIRST_LEADER_NS - 1
    process.answer(A, "up")
    process.now_ns += FIRST_LEADER_NS - 1
    process.poll()
    assert (process.heard, process.pause.span_ns) == ([], SEARCH_NS)

    process.now_ns += 1
    process.poll()
    process.poll()

    assert (process.heard, process.pause.span_ns) == (["down"], POLL_NS)
