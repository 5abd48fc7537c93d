"""The topologies of `clinic.py`, for an operator whose processes run in the test's loop."""

from __future__ import annotations

import asyncio
import io
import sys
from contextlib import redirect_stderr
from pathlib import Path
from typing import Any

from tests.launchers.keeping import Operator
from zactor.cli.commands import save as commands
from zactor.topology.plugins import registry

FILE = str(Path(__file__).with_name("clinic.py"))


def clinic() -> Any:
    return sys.modules[registry.find(f"{FILE}:Desk", Path("/")).__module__]


def node(kind: str, **keys: Any) -> tuple[str, dict]:
    return kind, {"kind": f"{FILE}:{kind}"} | keys


async def command(operator: Operator, name: str, place: str, nodes: dict, more: dict, **flags: Any) -> str:
    """Stop the topology, call `save` or `restore`, and return what that has said on standard error."""
    await operator.down()
    file = operator.folder / "t.yaml"
    file.write_text(operator.text(nodes, **more))
    with redirect_stderr(io.StringIO()) as said:
        await asyncio.to_thread(getattr(commands, name), operator.folder / place, str(file), **flags)
    return said.getvalue()
