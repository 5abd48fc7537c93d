"""Measures a command in a process of its own, since the command starts processes or serves until a signal comes.

The arguments are the name of a meter, the file for the cost, and the words of the command.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path

from tests.growth import measuring
from tests.live.commands import load
from zactor.cli.main import run


def main(meter: str, file: str, *words: str) -> int:
    load()
    codes: list[int] = []
    cost = getattr(measuring, meter)(lambda: codes.append(run(list(words))))
    Path(file).write_text(json.dumps(cost))
    return codes[0]


if __name__ == "__main__":
    raise SystemExit(main(*sys.argv[1:]))
