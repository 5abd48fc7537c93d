"""Makes the garbage collector cheap in a long process of tests or of a benchmark."""

import gc

from zactor.live.interpreter.collector import COLLECT_AFTER


def calm_collector() -> None:
    """Run Python's garbage collector less often, and never over the imported modules.

    Only for a process without code of users. A process with nodes has a `Collector`.
    """
    gc.collect()
    gc.freeze()
    gc.set_threshold(COLLECT_AFTER, 20, 100)
