"""Reads and changes the keys of a topology, whether it runs or not."""

from __future__ import annotations

from typing import NamedTuple

from zactor.launchers.control import Admit, RevokeRequest, ask_launcher
from zactor.live.home import client_keys
from zactor.live.home.folders import Home
from zactor.live.world import Book
from zactor.topology.model import Topology


class KeyStore(NamedTuple):
    """Reads and changes the keys of a topology. `book` is its address book, or None if the topology does not run."""

    home: Home
    topology: Topology
    book: Book | None

    def programs(self) -> client_keys.Programs:
        return client_keys.read(self.home) if self.book is None else self.book.programs

    def curve(self) -> str:
        """Return the topology's secret CURVE key. A topology without one gets a new key in its folder."""
        if self.book is not None and self.book.curve:
            return self.book.curve
        self.home.make()
        return self.home.curve()

    def change(self, request: Admit | RevokeRequest) -> None:
        """Change the keys: through the launcher if the topology runs, and otherwise in its folder."""
        if self.book is None:
            self.home.make()
            client_keys.write(self.home, request.applied(client_keys.read(self.home)))
        else:
            ask_launcher(self.home, request)
