"""Describes the actors of a stuck run by their short attributes, such as a role or a term."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from zactor.debug.changes.attributes import named_attributes
from zactor.debug.changes.changes import ChangeFinder
from zactor.debug.changes.snapshot_texts import value_text
from zactor.kernel.cell import Cell
from zactor.sim.world import Simulation
from zactor.values.secrets.secret import BLANK, Secret, is_secret, parts_in
from zactor.values.texts.phrases import counted, shortened
from zactor.values.texts.text import one_line

ACTORS_MAX = 10
VALUE_LENGTH_MAX = 30
LINE_LENGTH_MAX = 190


def state_lines(sim: Simulation) -> Iterator[str]:
    """Yield a line for each running actor that has short attributes. Clients and shards are left out."""
    worlds = (world for world in sim.processes.values() if world.up and world.process[:1] != "@")
    cells = [cell for world in worlds for cell in world.kernel.cells.values() if cell.sharding is None]
    cells.sort(key=lambda cell: (cell.parent is not None, cell.name))
    for cell in cells[:ACTORS_MAX]:
        if text := ", ".join(_short_attributes(cell)):
            yield f"    {shortened(one_line(f'{cell.name}: {text}'), LINE_LENGTH_MAX)}"
    if len(cells) > ACTORS_MAX:
        yield f"    and {counted(len(cells) - ACTORS_MAX, 'further actor')}"


def _short_attributes(cell: Cell) -> Iterator[str]:
    """Yield `name=value` for each short attribute. Settings and links come last, since the topology shows them."""
    attributes = named_attributes(cell.actor)
    finder = ChangeFinder()  # its snapshots call no `__repr__` of a user, and do not look into a secret
    finder.look(attributes)
    secrets = filter(is_secret, (*attributes.values(), *parts_in(cell.given)))
    revealed = [_text_of(each) for each in secrets if not isinstance(each, type)]
    for name in sorted(attributes, key=lambda name: (name in cell.given, name[0] == "_")):
        text = value_text(finder.snapshot[name], VALUE_LENGTH_MAX)
        if len(text) <= VALUE_LENGTH_MAX and " at 0x" not in text:
            yield f"{name}={BLANK if any(each and each in text for each in revealed) else text}"


def _text_of(secret: Any) -> str:
    """Return the content of a secret as it would stand between the quotes of a `repr`."""
    content = secret.reveal() if isinstance(secret, Secret) else secret.get_secret_value()
    return repr(content).removeprefix("b").strip("'\"")
