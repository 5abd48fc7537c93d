"""Watching of actors: a watcher gets `Down` when an actor stops or cannot be reached, and `Up` when it is back.

The kernel of the watched actor tells the kernels of its watchers. The loss of a whole process is noticed by the
watcher's own kernel. A node with `copies` has no one process: `leader_watch.py` follows its leader.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from zactor.actor import Down, Up
from zactor.kernel.actors.leader_watch import LeaderWatch, begin_watch, not_watchable
from zactor.kernel.cell import Cell
from zactor.kernel.connections.link import PeerLink
from zactor.kernel.formats.wire import Letter
from zactor.message import Ref, decoder

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

_down = decoder(tuple[str, bool])


class Watching:
    """The watchers in one process, and those of its actors."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self.watchers: dict[str, dict[str, None]] = {}  # by actor here: its watchers, or their processes
        self._far: dict[str, set[str]] = {}  # by actor elsewhere: its watchers here
        self._downs: dict[tuple[str, str], bool] = {}  # (watcher, watched): got Down, for good?, and no Up yet
        self._leaders: dict[str, LeaderWatch] = {}  # by node with copies
        self._leader_watches = 0  # that were begun, ever

    def controls(self) -> dict[str, Callable[[PeerLink, str, str, Letter], None]]:
        """Return the handlers of letters between kernels about watching."""
        return {"$watch": self._on_watch, "$unwatch": self._on_unwatch, "$down": self._on_down, "$up": self._on_up}

    # --- watchers here
    def watch(self, cell: Cell, name: str) -> None:
        """Let an actor here watch another, in whatever process that is."""
        kernel = self._kernel
        peers = self._kernel.peers
        process = peers.process_of(name)
        if self._is_here(name):
            self.watchers.setdefault(name, {})[cell.name] = None
            if name not in kernel.cells:
                self.notice(cell.name, Down(ref=Ref(name), reason=f"{name} is not running", final=True))
            return
        if self._has_leader(name):
            self._watch_leader(cell, name)
            return
        if process in ("", kernel.process):
            reason = not_watchable(kernel, name) if kernel.routing.owns(name) else "there is no such actor"
            self.notice(cell.name, Down(ref=Ref(name), reason=reason, final=True))
            return
        self._far.setdefault(name, set()).add(cell.name)
        link = peers.links.get(process)
        gone = peers.gone(process)
        if link is not None and link.is_open:
            kernel.mailroom.post_control(link, "$watch", name, cell.name, None)
        elif link is None or not link.is_reachable or link.is_over:
            because = gone or (link is not None and link.is_over and link.because) or f"{process} is not running"
            self.notice(cell.name, Down(ref=Ref(name), reason=because, final=bool(gone)))
        else:
            peers.greet(process)

    def _has_leader(self, name: str) -> bool:
        """Return whether a name is that of a whole node with keys or copies."""
        kernel = self._kernel
        return ":" not in name and "#" not in name and not kernel.peers.process_of(name) and kernel.routing.owns(name)

    def _watch_leader(self, cell: Cell, name: str) -> None:
        watch = self._leaders.get(name)
        if watch is None:
            self._leader_watches += 1
            watch = self._leaders[name] = begin_watch(self._kernel, name, self._leader_watches)
        watch.watchers[cell.name] = None
        if watch.down is not None:
            self.notice(cell.name, watch.down)

    def on_book(self) -> None:
        """Go on watching the nodes that have got copies, or that run without them again."""
        kernel = self._kernel
        moved = [(name, [*each]) for name, each in (self._far | self.watchers).items() if self._has_leader(name)]
        moved += [(name, [*each.watchers]) for name, each in self._leaders.items() if kernel.peers.process_of(name)]
        for name, watchers in moved:
            for cell in [kernel.cells[each] for each in sorted(watchers) if each in kernel.cells]:
                self._forget(cell, name)
                self.notice(cell.name, Down(ref=Ref(name), reason=f"{name} moves to other processes", final=False))
                self.watch(cell, name)

    def unwatch(self, cell: Cell, name: str) -> None:
        """Let an actor here stop watching another."""
        self._downs.pop((cell.name, name), None)
        self._forget(cell, name)

    def _forget(self, cell: Cell, name: str) -> None:
        if (watch := self._leaders.get(name)) is not None:
            watch.watchers.pop(cell.name, None)
            if not watch.watchers:
                del self._leaders[name]
                self._kernel.life.stop(watch.ref.name)
        self.watchers.get(name, {}).pop(cell.name, None)
        watchers = self._far.get(name)
        if watchers is not None:
            watchers.discard(cell.name)
            if not watchers:
                del self._far[name]
                self._kernel.mailroom.control(name, "$unwatch", "", None)

    def down_for(self, cell: Cell) -> frozenset[str]:
        """Return the actors that an actor here watches, and that are down."""
        return frozenset(name for name in cell.watching or () if (cell.name, name) in self._downs)

    def looks_at(self, process: str) -> bool:
        """Return whether an actor here watches one of that process."""
        return any(self._kernel.peers.process_of(name) == process for name in self._far)

    def opened(self, link: PeerLink) -> None:
        """Tell a process that can be reached now which of its actors are watched from here."""
        for name in self._far:
            if self._kernel.peers.process_of(name) == link.process:
                self._kernel.mailroom.post_control(link, "$watch", name, "", None)

    def lost(self, process: str, because: str, *, final: bool) -> None:
        """Report all actors of a process as down, since it cannot be reached any more."""
        for name, watchers in self._far.items():
            if self._kernel.peers.process_of(name) == process:
                for watcher in sorted(watchers):
                    self.notice(watcher, Down(ref=Ref(name), reason=because, final=final))

    def notice(self, watcher: str, notice: Down | Up) -> None:
        """Send a notice to a watcher here. `Up` needs a `Down` before it; a second `Down` comes only for good."""
        cell = self._kernel.cells.get(watcher)
        if cell is None:
            return
        pair = (watcher, notice.ref.name)
        if isinstance(notice, Down):
            if self._downs.get(pair) in (True, notice.final):
                return
            self._downs[pair] = notice.final
        elif self._downs.pop(pair, None) is None:
            return
        self._kernel.life.notice(cell, notice)

    # --- actors here that are watched
    def _is_here(self, name: str) -> bool:
        """Return whether an actor runs in this process, or is a stopped node of it that may be started again."""
        return name in self._kernel.cells or self._kernel.peers.nodes.get(name) == self._kernel.process

    def notify(self, name: str, notice: Down | Up) -> None:
        """Send a notice to all watchers of an actor in this process."""
        for watcher in list(self.watchers.get(name, ())):
            if watcher in self._kernel.cells:
                self.notice(watcher, notice)
            else:
                self._notice_process(watcher, notice)

    def unwatched(self, name: str) -> None:
        """Forget the watchers of an actor here that has stopped. Those of a node stay, to hear when it starts again."""
        if name not in self._kernel.peers.nodes:
            self.watchers.pop(name, None)

    def forget(self, process: str) -> None:
        """Forget a lost process as a watcher. When it is back it says again which actors it watches."""
        for watchers in self.watchers.values():
            watchers.pop(process, None)

    def _notice_process(self, process: str, notice: Down | Up) -> None:
        link = self._kernel.peers.links.get(process)
        if link is not None and not link.is_over:
            kind, body = ("$down", (notice.reason, notice.final)) if isinstance(notice, Down) else ("$up", None)
            self._kernel.mailroom.post_control(link, kind, "", notice.ref.name, body)

    # --- letters from other kernels
    def _on_watch(self, link: PeerLink, target: str, sender: str, _letter: Letter) -> None:
        if not self._is_here(target):
            self._kernel.mailroom.post_control(link, "$down", sender, target, ("there is no such actor", True))
            return
        self.watchers.setdefault(target, {})[link.process] = None
        cell = self._kernel.cells.get(target)
        if cell is None:
            self._kernel.mailroom.post_control(link, "$down", sender, target, (f"{target} is not running", True))
        elif cell.state == "ready":
            self._kernel.mailroom.post_control(link, "$up", "", target, None)

    def _on_unwatch(self, link: PeerLink, target: str, _sender: str, _letter: Letter) -> None:
        self.watchers.get(target, {}).pop(link.process, None)

    def _on_down(self, link: PeerLink, _target: str, sender: str, letter: Letter) -> None:
        if self._kernel.peers.process_of(sender) == link.process:
            reason, final = _down(letter.body)
            for watcher in sorted(self._far.get(sender, ())):
                self.notice(watcher, Down(ref=Ref(sender), reason=reason, final=final))

    def _on_up(self, link: PeerLink, _target: str, sender: str, _letter: Letter) -> None:
        if self._kernel.peers.process_of(sender) == link.process:
            for watcher in sorted(self._far.get(sender, ())):
                self.notice(watcher, Up(ref=Ref(sender)))
