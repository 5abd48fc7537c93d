"""The files of an export: all are written or none, and those with secrets have mode 600 and stay out of git."""

from __future__ import annotations

import os
from collections.abc import Collection, Mapping
from pathlib import Path

from zactor.durable import put_in_place

IGNORE = ".gitignore"


def write_all(folder: Path, texts: Mapping[str, str], secret: Collection[str]) -> None:
    """Write files into a folder. None replaces an older one before all are complete. Raises OSError."""
    contents = {name: os.fsencode(text) for name, text in texts.items()}
    ignored = (folder / IGNORE).read_bytes().splitlines() if (folder / IGNORE).exists() else []
    if missing := [name.encode() for name in texts if name in secret and name.encode() not in ignored]:
        contents = {IGNORE: b"\n".join([*ignored, *missing, b""])} | contents
    folder.mkdir(parents=True, exist_ok=True)
    parts = {name: folder / f".{os.urandom(8).hex()}.part" for name in contents}
    try:
        for name, part in parts.items():
            part.touch(0o600 if name in secret else 0o666, exist_ok=False)
            part.write_bytes(contents[name])
        for name, part in parts.items():
            put_in_place(part, folder / name)
    finally:
        for part in parts.values():
            part.unlink(missing_ok=True)
