"""Tells code whether it runs in the thread that a simulation has given a step: see `waiting_steps.py`."""

from __future__ import annotations

import threading
from collections.abc import Awaitable, Callable
from typing import Any


class _SimulatedThread(threading.local):
    wait: Callable[[Callable[[], Awaitable[Any]]], Any] | None = None


simulated_thread = _SimulatedThread()
"""In such a thread, `wait` has the simulation await a call, and returns the result. In any other thread it is None."""
