"""Bugs in the start of a node, for `bin/fuzz files/trial`, in which servers stay away and the power fails."""

from __future__ import annotations

from tests.support.mutants import Mutant

STATE_FOLDER = "zactor/storage/statefolder.py"

_GREETING = "            peers.greet(process)\n"
_NOTING = "    if parse_note((yield Read(folder, STATE_NOTE, 0, -1)), STATE_NOTE) != note:\n"

MUTANTS = (
    Mutant(
        "a node starts only after all nodes that it links to",
        "zactor/kernel/actors/life.py",
        _GREETING,
        _GREETING
        + '        if any(peer.ours != "open" for peer in map(peers.link_with, linked) if peer is not None):\n'
        "            later_ns = self._kernel.world.now_ns() + 50_000_000\n"
        "            self._kernel.waits.at(later_ns, lambda: self.start_node(cell))\n"
        "            return\n",
    ),
    Mutant(
        "the note of a state folder is not synced, and a damaged one shuts the state away",
        STATE_FOLDER,
        "    yield Sync(folder, (unfinished,))\n",
        "",
        needs=Mutant(
            "a damaged note shuts the state away",
            STATE_FOLDER,
            _NOTING,
            "    from zactor.world import Size\n"
            "    size = yield Size(folder, STATE_NOTE)\n"
            "    if size is not None and parse_note((yield Read(folder, STATE_NOTE, 0, -1)), STATE_NOTE) is None:\n"
            '        raise UserError(f"{folder}/{STATE_NOTE} is damaged")\n' + _NOTING,
        ),
    ),
)
