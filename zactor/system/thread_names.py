"""The names of the threads in pools. A process that ends tells the threads of steps from others by their names."""

from __future__ import annotations


def thread_prefix(pool: str) -> str:
    """Return the beginning of the name of each thread in a pool."""
    return f"in_thread of {pool}"


def step_pool_name(owner: str) -> str:
    """Return the name of the pool that runs the steps of an actor or a node."""
    return f"steps of {owner}"


def is_step_thread(name: str) -> bool:
    """Return whether the thread of this name belongs to a pool for steps."""
    return name.startswith(thread_prefix(step_pool_name("")))
