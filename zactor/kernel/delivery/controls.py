"""Control letters: the letters that kernels send to each other, such as `$pause` or `$cancel`.

A control letter enters no mailbox. The kernel handles the letter on arrival, between turns, so a full or stuck actor
cannot delay it. `ControlLetters.handlers` lists all kinds.

To add a kind, send it by `Mailroom.post_control` and give it a row there. A kernel counts a kind that it does
not know as a refused frame. A client with a client key may send only the kinds in `connections/rights.py`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from msgspec import to_builtins

from zactor.kernel.actors.left_threads import LEFT_THREADS
from zactor.kernel.asking.cancelling import given_up, take_out
from zactor.kernel.asking.numbered import unless_durable
from zactor.kernel.cell import RemoteAsk
from zactor.kernel.connections.link import PeerLink
from zactor.kernel.connections.loans import RELEASE
from zactor.kernel.formats.wire import CHAIN_LENGTH_MAX, CREDIT, Chain, InspectWork, Layouts, Letter
from zactor.kernel.queries import capacity, describing
from zactor.kernel.queries.work import work_of
from zactor.kernel.topics.missed import DROPPED, PUBLISHED
from zactor.kernel.versions import layouts_of
from zactor.message import decoder

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

ControlHandler = Callable[[PeerLink, str, str, Letter], None]
"""Handles a control letter. The two texts are the names of the target and of the sender."""

_chain = decoder(Chain)
_break = decoder(tuple[int, str])
_layout = decoder(tuple[str, bytes])
_withdraws = decoder(bool | None)


class ControlLetters:
    """Decodes control letters, and calls the parts of the kernel that they concern."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self._mailroom = kernel.mailroom

    def handlers(self) -> dict[str, ControlHandler]:
        """Return the handler for each kind of control letter."""
        kernel = self._kernel
        return {
            "$pause": self._on_pause,
            "$resume": self._on_resume,
            "$probe": self._on_probe,
            "$break": self._on_break,
            "$cancel": self._on_cancel,
            "$take_back": self._on_take_back,
            "$inspect": self._on_inspect,
            "$work": self._on_work,
            "$remove_recordings": self._on_remove_recordings,
            "$taken": self._on_taken,
            "$durable": self._on_durable,
            "$layout": self._on_layout,
            "$layouts": self._on_layouts,
            CREDIT: kernel.streams.on_credit,
            LEFT_THREADS: kernel.left_threads.on_notice,
            "$beat": kernel.peers.heartbeats.on_beat,
            RELEASE: kernel.sharing.on_release,
            "$bye": kernel.peers.on_bye,
            DROPPED: kernel.subscribing.on_dropped,
            PUBLISHED: kernel.subscribing.on_published,
            "$subscribed": kernel.subscribing.on_subscribed,
            **kernel.publishing.controls(),
            **kernel.watching.controls(),
            **describing.controls(kernel),
            **capacity.controls(kernel),
        }

    def _on_pause(self, link: PeerLink, target: str, _sender: str, _letter: Letter) -> None:
        if self._kernel.peers.process_of(target) == link.process:
            link.pause(target)

    def _on_resume(self, link: PeerLink, target: str, _sender: str, _letter: Letter) -> None:
        waiters = link.paused.pop(target, None)
        if waiters:
            self._mailroom.release(waiters)

    def _on_probe(self, _link: PeerLink, target: str, _sender: str, letter: Letter) -> None:
        cell = self._kernel.cells.get(target)
        path = _chain(letter.body)
        if cell is not None and 0 < len(path) <= CHAIN_LENGTH_MAX:
            self._kernel.cycles.arrive(cell, path)

    def _on_break(self, _link: PeerLink, _target: str, _sender: str, letter: Letter) -> None:
        self._kernel.cycles.broken(*_break(letter.body))

    def _on_cancel(self, link: PeerLink, target: str, _sender: str, letter: Letter) -> None:
        given_up(self._kernel, target, letter.id, link.process, _withdraws(letter.body) is True)

    def _on_take_back(self, link: PeerLink, target: str, _sender: str, letter: Letter) -> None:
        cell = self._kernel.cells.get(target)
        if cell is not None:
            take_out(self._kernel, cell, letter.id, link.process)

    def _on_inspect(self, link: PeerLink, _target: str, _sender: str, letter: Letter) -> None:
        self._mailroom.answer(None, RemoteAsk(link.process, letter.id, 0, ()), self._kernel.inspect(link.rights), None)

    def _on_work(self, link: PeerLink, _target: str, _sender: str, letter: Letter) -> None:
        ask = RemoteAsk(link.process, letter.id, 0, ())
        has_activity = decoder(InspectWork)(letter.body).has_activity
        try:
            work = to_builtins(work_of(self._kernel, has_activity=has_activity)) if link.rights is None else {}
        except Exception as problem:  # it touches the users' objects, and a look must not end the process
            self._mailroom.answer(None, ask, None, problem)
        else:
            self._mailroom.answer(None, ask, work, None)

    def _on_remove_recordings(self, link: PeerLink, _target: str, _sender: str, letter: Letter) -> None:
        recordings = getattr(self._kernel.world, "recordings", None)
        failures = [] if recordings is None else recordings.begin_anew() + recordings.remove_all()
        self._mailroom.answer(None, RemoteAsk(link.process, letter.id, 0, ()), failures, None)

    def _on_taken(self, link: PeerLink, _target: str, _sender: str, letter: Letter) -> None:
        self._mailroom.answer(None, RemoteAsk(link.process, letter.id, 0, ()), None, None)

    def _on_durable(self, link: PeerLink, target: str, _sender: str, letter: Letter) -> None:
        self._mailroom.answer(
            None, RemoteAsk(link.process, letter.id, 0, ()), None, unless_durable(self._kernel, target)
        )

    def _on_layout(self, link: PeerLink, _target: str, _sender: str, letter: Letter) -> None:
        link.learn(*_layout(letter.body))

    def _on_layouts(self, link: PeerLink, _target: str, _sender: str, letter: Letter) -> None:
        has_answers = decoder(Layouts)(letter.body).has_answers
        nodes = [cell for cell in self._kernel.cells.values() if cell.linked is not None]
        if link.rights is not None:
            nodes = [cell for cell in nodes if link.rights.concern(cell.name)]
        found = {
            wire: layout.text
            for cell in nodes
            for wire, layout in layouts_of(cell.kind, has_answers=has_answers).items()
        }
        self._mailroom.answer(None, RemoteAsk(link.process, letter.id, 0, ()), found, None)
