"""A queue of DBOS as a peer: `python -m tests.bench.peers.queues URL JOBS AT_ONCE` prints its jobs a second.

Each job is a workflow of one step. The queue polls each 10 ms: at its default of a second, it would start only
AT_ONCE jobs a second.
"""

from __future__ import annotations

import sys
import time

from dbos import DBOS

POLL_S = 0.01


def main(url: str, jobs: int, at_once: int) -> float:
    DBOS(config={"name": "bench", "system_database_url": url, "log_level": "ERROR", "run_admin_server": False})

    @DBOS.step()
    def one() -> int:
        return 1

    @DBOS.workflow()
    def job() -> int:
        return one()

    DBOS.launch()
    queue = DBOS.register_queue("limited", global_concurrency=at_once, polling_interval_sec=POLL_S)
    queue.enqueue(job).get_result(polling_interval_sec=POLL_S)  # the thread of the queue runs now
    began_s = time.perf_counter()
    handles = [queue.enqueue(job) for _ in range(jobs)]
    assert all(handle.get_result(polling_interval_sec=POLL_S) == 1 for handle in handles)
    took_s = time.perf_counter() - began_s
    DBOS.destroy()
    return jobs / took_s


if __name__ == "__main__":
    print(main(sys.argv[1], int(sys.argv[2]), int(sys.argv[3])))
