"""Makes troubles of what Python only prints: a coroutine that nobody awaits, and a finalizer that raises."""

from __future__ import annotations

import gc
import sys
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from zactor.errors import is_own_file
from zactor.kernel.hooks import report_raised
from zactor.kernel.scheduler import turning_cell

_NEVER_AWAITED = " was never awaited"
"""Python gives this warning no class of its own. zactor's warning of a discarded `self.sleep` has these words, too."""


@contextmanager
def watching_dropped() -> Iterator[None]:
    """Within a `with`, give these mistakes to the witness of the actor whose turn has dropped the object."""
    show = warnings.showwarning
    show_unraisable = sys.unraisablehook
    is_collecting = False  # the collector frees the objects of any earlier run, in the turn of any actor

    def on_collection(phase: str, _about: dict[str, int]) -> None:
        nonlocal is_collecting
        is_collecting = phase == "start"

    def on_warning(message: Warning | str, category: type[Warning], file: str, line: int, *rest: Any) -> None:
        coroutine, is_about_await, _ = str(message).partition(_NEVER_AWAITED)
        cell = turning_cell() if is_about_await and not is_collecting else None
        if cell is None or cell.witness is None:
            show(message, category, file, line, *rest)
            return
        function = coroutine.removeprefix("coroutine ").removesuffix("(...)").strip("'") + "()"
        place = "" if is_own_file(file) else f" ({Path(file).name}:{line})"
        name = function.rpartition(".")[2]
        cell.witness.erred(cell.name, name, f"never awaited its call of {function}", f"write `await` before it{place}")

    def on_unraisable(found: sys.UnraisableHookArgs) -> None:
        cell = None if is_collecting else turning_cell()
        if cell is None or cell.witness is None or found.exc_value is None:
            show_unraisable(found)
        else:
            report_raised(cell.witness, cell.name, "a finalizer", found.exc_value)

    with warnings.catch_warnings():
        warnings.filterwarnings("always", f".*{_NEVER_AWAITED}", RuntimeWarning)
        warnings.showwarning = on_warning  # type: ignore[assignment]
        gc.callbacks.append(on_collection)
        sys.unraisablehook = on_unraisable
        try:
            yield
        finally:
            sys.unraisablehook = show_unraisable
            gc.callbacks.remove(on_collection)
