"""What pytest tells the guard of a simulation. The plugin sets it here, since it must not import the stage."""

from collections.abc import Callable
from pathlib import Path

names: tuple[str, ...] = ()
"""The setting `zactor_libraries`."""

temporary_folders: Callable[[], list[Path]] = list
"""Returns pytest's temporary folder, which is made only on demand."""
