"""Makes a trouble of Python's warning that a coroutine was never awaited. The work of that coroutine is never done."""

from __future__ import annotations

import gc
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from zactor.errors import is_own_file
from zactor.kernel.scheduler import turning_cell

_NEVER_AWAITED = " was never awaited"
"""Python gives this warning no class of its own. zactor's warning of a discarded `self.sleep` has these words, too."""


@contextmanager
def watching_awaits() -> Iterator[None]:
    """Within a `with`, give the warning to the witness of the actor whose turn has dropped the coroutine."""
    show = warnings.showwarning
    is_collecting = False  # the collector frees the coroutines of any earlier run, in the turn of any actor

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

    with warnings.catch_warnings():
        warnings.filterwarnings("always", f".*{_NEVER_AWAITED}", RuntimeWarning)
        warnings.showwarning = on_warning  # type: ignore[assignment]
        gc.callbacks.append(on_collection)
        try:
            yield
        finally:
            gc.callbacks.remove(on_collection)
