"""Explains a method that people expect of a client, since actors have it."""

from __future__ import annotations

from typing import NoReturn


class MissingTell:
    """Stands for `tell` in a client's class. The attribute stays missing, but its error names `send`."""

    def __get__(self, _client: object, kind: type) -> NoReturn:
        raise AttributeError(f"{kind.__name__} has no `tell`, which is for actors; use client.send(node, message)")
