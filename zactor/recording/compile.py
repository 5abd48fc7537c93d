"""Compiles the C files beside it for the running Python. Without a compiler, zactor uses its Python versions.

The name of a compiled file has a checksum of the source, the Python version and the machine, so a stale or foreign
file is never loaded. Installing zactor compiles the files; `python -m zactor.recording.compile` does so by hand.
This module imports nothing of zactor, because it also runs before zactor is installed.
"""

from __future__ import annotations

import contextlib
import os
import shlex
import subprocess
import sys
import tempfile
import zlib
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path

SOURCE = Path(__file__).with_name("_tape.c")

NAMES = ("_tape", "_scan", "_differing", "_frames")
"""The C modules. The others include `_tape.c`, so `_TRY` can test each."""

FLAGS: tuple[str, ...] = ("-std=gnu11", "-O2", "-fPIC", "-shared")

if sys.platform == "darwin":  # its linker must be told that the functions of Python are found at the import
    FLAGS += ("-undefined", "dynamic_lookup")

COMPILE_S = 60

_TRY = """
import importlib.util, sys
spec = importlib.util.spec_from_file_location("_tape", sys.argv[1])
module = importlib.util.module_from_spec(spec)
spec.loader.exec_module(module)
assert module.checksum(b"123456789", 0, False) == module.checksum(b"123456789", 0, True) == 0xE3069283
"""


def compiled_path(folder: Path = SOURCE.parent, name: str = NAMES[0]) -> Path:
    """Return the path that a compiled module has for today's source and this Python. The file may not exist."""
    sources = b"".join(SOURCE.with_stem(each).read_bytes() for each in sorted({NAMES[0], name}))  # all include the tape
    return folder / f"{name}-{zlib.crc32(sources):08x}{EXTENSION_SUFFIXES[0]}"


def build(folder: Path = SOURCE.parent, flags: tuple[str, ...] = FLAGS, name: str = NAMES[0]) -> Path:
    """Compile a module into `folder`, test it, and remove older builds. Raises OSError with the reason."""
    import sysconfig  # every process imports this module, and few compile

    target = compiled_path(folder, name)
    compiler = shlex.split(os.environ.get("CC") or sysconfig.get_config_var("CC") or "cc")
    include = [f"-I{sysconfig.get_path(name)}" for name in ("include", "platinclude")]
    with tempfile.TemporaryDirectory(dir=folder) as temporary:
        made = Path(temporary) / target.name
        _run(*compiler, *flags, *include, str(SOURCE.with_stem(name)), "-o", str(made))
        _run(sys.executable, "-I", "-c", _TRY, str(made))  # in a process of its own, since a bad build may crash
        made.replace(target)
    for path in folder.glob(f"{name}-*{EXTENSION_SUFFIXES[0]}"):
        if path != target:
            path.unlink(missing_ok=True)
    return target


def _run(*words: str) -> None:
    try:
        done = subprocess.run(words, capture_output=True, text=True, errors="replace", timeout=COMPILE_S, check=False)  # noqa: S603
    except subprocess.TimeoutExpired as problem:
        raise OSError(f"{words[0]} took more than {COMPILE_S} s") from problem
    if done.returncode:
        raise OSError(f"{words[0]} ended with exit code {done.returncode}: {done.stderr.strip()[:1000]}")


if __name__ == "__main__":
    with contextlib.suppress(BrokenPipeError):
        try:
            print(*(build(name=name) for name in NAMES), sep="\n")
        except OSError as problem:
            sys.exit(f"the C code was not compiled, so zactor will use slower Python code instead. Cause: {problem}")
