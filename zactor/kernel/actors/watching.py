"""Watching: a watcher gets `Down` when an actor fails, stops or cannot be reached, and `Up` when the actor is back.

The kernel of the watched actor sends these notices. But a killed process sends nothing, so the watcher's own kernel
also reports each lost process (`lost`). One death may thus be noticed several times. `notice` removes the repetitions:
`Down` and `Up` alternate, except that a final `Down` may follow a `Down` that was not final.

A process forgets remote watchers at the end of a session, and the watches are registered again in the next session
(`opened`). A node with `copies` has no single process: the router's `NodeWatch` follows the node's leader.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from zactor.actor import Down, Up
from zactor.kernel.cell import Cell
from zactor.kernel.connections.link import PeerLink
from zactor.kernel.formats.wire import Letter
from zactor.message import Ref, decoder

if TYPE_CHECKING:
    from zactor.kernel.asking.routing import NodeWatch
    from zactor.kernel.scheduler import Kernel

_down = decoder(tuple[str, bool])


class Watching:
    """The watches of one process: by local actors, and on local actors."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self.watchers: dict[str, dict[str, None]] = {}  # by actor here: its watchers, or their processes
        self._far: dict[str, set[str]] = {}  # by actor elsewhere: its watchers here
        self._downs: dict[tuple[str, str], bool] = {}  # (watcher, watched) between Down and Up: was the Down final?
        self._leaders: dict[str, NodeWatch] = {}  # by node with copies
        self._leader_watches = 0  # the number of leader watches ever begun, for unique names

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two passes."""
        assert all(self._far.values()), "a watch in another process ends with its last watcher"
        assert all(watch.watchers for watch in self._leaders.values()), "a leader is watched only for somebody"

    def controls(self) -> dict[str, Callable[[PeerLink, str, str, Letter], None]]:
        """Return the handlers of the control letters about watching."""
        return {"$watch": self._on_watch, "$unwatch": self._on_unwatch, "$down": self._on_down, "$up": self._on_up}

    # --- watchers here
    def watch(self, cell: Cell, name: str) -> None:
        """Register a local watcher with the actor `name`. An actor that is known to be away is reported at once."""
        kernel = self._kernel
        peers = self._kernel.peers
        process = peers.process_of(name)
        if self._is_here(name):
            self.watchers.setdefault(name, {})[cell.name] = None
            if name not in kernel.cells:
                self.notice(cell.name, Down(ref=Ref(name), reason=f"{name} is not running", final=True))
            elif kernel.cells[name].state == "ready":  # the watcher may have had a `Down` of a child with this name
                self.notice(cell.name, Up(ref=Ref(name)))
            elif (cell.name, name) in self._downs:  # the new child may end before it is ready, so without an `Up`
                self._downs[cell.name, name] = False
            return
        if self._has_leader(name):
            self._watch_leader(cell, name)
            return
        if process in ("", kernel.process):
            reason = kernel.routing.not_watchable(name) if kernel.routing.owns(name) else "there is no such actor"
            self.notice(cell.name, Down(ref=Ref(name), reason=reason, final=True))
            return
        self._far.setdefault(name, set()).add(cell.name)
        link = peers.link_with(process)
        gone = peers.gone(process)
        if link is not None and link.is_open:
            kernel.mailroom.post_control(link, "$watch", name, cell.name, None)
        elif link is None or not link.is_reachable or link.is_over:
            link_reason = link.because if link is not None and link.is_over else ""
            because = gone or link_reason or f"{process} is not running"
            self.notice(cell.name, Down(ref=Ref(name), reason=because, final=bool(gone)))
        else:
            peers.greet(process)

    def _has_leader(self, name: str) -> bool:
        """Return whether a name means a whole node with keys or copies."""
        routing = self._kernel.routing
        if ":" in name or "#" in name or self._kernel.peers.process_of(name):
            return False
        return routing.owns(name) and routing.has_router()

    def _watch_leader(self, cell: Cell, name: str) -> None:
        watch = self._leaders.get(name)
        if watch is None:
            self._leader_watches += 1
            watch = self._kernel.routing.router().begin_watch(name, self._leader_watches)
            self._leaders[name] = watch
        watch.watchers[cell.name] = None
        if watch.down is not None:
            self.notice(cell.name, watch.down)

    def on_book(self) -> None:
        """Move the watches on nodes that have got copies, or no longer have copies."""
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
        """Return whether any actor of `process` is watched from here."""
        return any(self._kernel.peers.process_of(name) == process for name in self._far)

    def processes(self) -> list[str]:
        """Return the processes of the actors that are watched from here."""
        return [self._kernel.peers.process_of(name) for name in self._far]

    def opened(self, link: PeerLink) -> None:
        """Register all watches with a process, at the start of a session."""
        for name in self._far:
            if self._kernel.peers.process_of(name) == link.process:
                self._kernel.mailroom.post_control(link, "$watch", name, "", None)

    def lost(self, process: str, because: str, *, final: bool) -> None:
        """Report all watched actors of a lost process as down."""
        for name, watchers in self._far.items():
            if self._kernel.peers.process_of(name) == process:
                for watcher in sorted(watchers):
                    self.notice(watcher, Down(ref=Ref(name), reason=because, final=final))

    def notice(self, watcher: str, notice: Down | Up) -> None:
        """Give a notice to a local watcher, unless the notice says nothing new."""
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
        """Return whether an actor belongs to this process. A stopped node still does, and may be started again."""
        return name in self._kernel.cells or self._kernel.peers.nodes.get(name) == self._kernel.process

    def notify(self, name: str, notice: Down | Up) -> None:
        """Send a notice to all watchers of an actor in this process."""
        for watcher in list(self.watchers.get(name, ())):
            if watcher in self._kernel.cells:
                self.notice(watcher, notice)
            else:
                self._notice_process(watcher, notice)

    def unwatched(self, name: str) -> None:
        """Forget the watchers of a stopped actor. The watchers of a node stay, since the node may start again."""
        if name not in self._kernel.peers.nodes:
            self.watchers.pop(name, None)

    def forget(self, process: str) -> None:
        """Forget the watches that a lost process had on local actors."""
        for watchers in self.watchers.values():
            watchers.pop(process, None)

    def _notice_process(self, process: str, notice: Down | Up) -> None:
        link = self._kernel.peers.links.get(process)
        if link is None or link.is_over:
            return
        if isinstance(notice, Down):
            self._kernel.mailroom.post_control(link, "$down", "", notice.ref.name, (notice.reason, notice.final))
        else:
            self._kernel.mailroom.post_control(link, "$up", "", notice.ref.name, None)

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
