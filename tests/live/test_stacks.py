"""The stack of a running thread can be read while the garbage collector lets other threads run."""

from __future__ import annotations

import gc
import subprocess
import sys
import threading

import pytest

from zactor.live.monitoring import watchdog

pytestmark = pytest.mark.costly

READER = """
import gc, runpy, sys, threading, time
stack_of = runpy.run_path(sys.argv[1])["stack_of"]

def descend(depth):
    descend(depth - 1) if depth else time.sleep(0)

def work():
    while True:
        for depth in (1, 700, 30):
            descend(depth)

worker = threading.Thread(target=work, daemon=True)
worker.start()
gc.callbacks.append(lambda *_: time.sleep(0))  # as a finalizer that closes a file
gc.set_threshold(1)
seen = {entry.frame.f_code.co_name for _ in range(1000) for entry in stack_of(worker.ident, 5)}
gc.callbacks.clear()
assert "descend" in seen
"""


def test_a_collection_while_a_stack_is_read_does_not_crash_the_process():
    done = subprocess.run(
        [sys.executable, "-c", READER, watchdog.__file__], capture_output=True, timeout=60, check=False
    )

    assert (done.returncode, done.stderr) == (0, b"")


def test_a_collector_that_the_user_has_paused_stays_paused():
    gc.disable()
    try:
        _, own = watchdog.stack_of(threading.get_ident(), 2)
        assert not gc.isenabled()
    finally:
        gc.enable()

    assert own.module == __name__
