"""DBOS as a peer: `python -m tests.bench.peers.steps URL WORKFLOWS STEPS` prints its steps a second.

Each workflow makes one step after the other, in the process that calls it. PostgreSQL syncs each step.
"""

from __future__ import annotations

import sys
import threading
import time

from dbos import DBOS


def main(url: str, workflows: int, steps: int) -> float:
    DBOS(config={"name": "bench", "system_database_url": url, "log_level": "ERROR", "run_admin_server": False})
    times: list[float] = []
    together = threading.Barrier(workflows, lambda: times.append(time.perf_counter()), 120)

    def add(total: int) -> int:
        return total + 1

    step = DBOS.step()(add)

    def count() -> int:
        total: int = step(-1)
        together.wait()  # only steps are timed, and not the start and end of their workflow
        for _ in range(steps):
            total = step(total)
        together.wait()
        return total

    workflow = DBOS.workflow()(count)
    DBOS.launch()
    handles = [DBOS.start_workflow(workflow) for _ in range(workflows)]
    assert all(handle.get_result() == steps for handle in handles)
    DBOS.destroy()
    return workflows * steps / (times[1] - times[0])


if __name__ == "__main__":
    print(main(sys.argv[1], int(sys.argv[2]), int(sys.argv[3])))
