"""`python -m tests.growth` prints the costs of each row, and exits with 1 if a row does not hold."""

from __future__ import annotations

import argparse
import json
import sys

from tests.growth.measuring import Costs, Row, counted, measure, timed
from tests.growth.table import SCENES


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.growth")
    parser.add_argument("words", nargs="?", default="", help="the name of a scene, or a part of several names")
    parser.add_argument("--cpu", action="store_true", help="measure CPU time, and not steps and memory")
    parser.add_argument("--times", type=int, default=1, help="multiply the sizes")
    parser.add_argument("--json", action="store_true", help="a list of three costs for each row")
    arguments = parser.parse_args()
    named = [scene for scene in SCENES if scene.name == arguments.words]
    code = 0
    for scene in named or [scene for scene in SCENES if arguments.words in scene.name]:
        if lacking := scene.lacks():
            print(f"{scene.name} is skipped: {lacking}", file=sys.stderr)
            continue
        size = scene.size_at(arguments.times)
        if not arguments.json:
            print(f"{scene.name}: {size // 10:,}, {size:,} and {10 * size:,} {scene.things}", flush=True)
        measured = measure(scene, timed if arguments.cpu else counted, arguments.times)
        for row, costs in zip(scene.rows, measured, strict=True):
            print(json.dumps(costs) if arguments.json else line_of(row, costs), flush=True)
            code = 1 if costs.excesses(row) else code
    return code


def line_of(row: Row, costs: Costs) -> str:
    figures = (f"{unit} {' '.join(f'{cost[unit]:9.3g}' for cost in costs)}" for unit in costs.usual)
    return f"  {'FAILS' if costs.excesses(row) else 'holds'} {row.growth:6} {row.name[:44]:44} {'   '.join(figures)}"


if __name__ == "__main__":
    raise SystemExit(main())
