"""Masks secrets in the log of a process. Libraries get revealed secrets, and log them in URLs and errors.

A process knows the secrets in the settings of its nodes, and the most recently revealed secrets. Each secret is
searched in three forms: plain, as `repr` writes it, and quoted for a URL. `error_texts.py` adds the texts of errors
that a redactor has changed.
"""

from __future__ import annotations

import contextlib
import threading
from collections import ChainMap, UserDict
from collections.abc import Callable, Iterator, Mapping
from types import MappingProxyType
from typing import Any
from urllib.parse import quote, quote_plus

import msgspec

from zactor.values.secrets.secret import BLANK, MARK, Secret, hidden, is_secret
from zactor.values.types.shapes import is_model, is_struct, names_of
from zactor.values.wire.plain import PLAIN

LENGTH_MIN = 4
"""A shorter secret is not masked: it would be found in words and numbers all over a log."""

REVEALED_MAX = 32
"""The number of revealed secrets that are remembered. Each secret costs a search in every event."""

_KEPT = frozenset({"level", "node", "process", "message_id", "cause", "root_id"})
"""Fields that are never masked: zactor writes them, and commands find events by them."""

ERRORS_MAX = 48
"""The number of redacted error texts that are replaced wherever they stand. Each costs a search in every event."""


class KnownSecrets:
    """The secrets of one process, and the forms in which they are searched."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._of_settings: dict[str, frozenset[str]] = {}
        self._revealed: dict[str, frozenset[str]] = {}
        self.forms: list[str] = [MARK]  # the longest first, since one may be a part of another
        self.on_added: Callable[[str, bool], None] = lambda _text, _is_setting: None

    def add(self, text: str, is_setting: bool = False) -> None:
        """Mask a secret from now on: that of a setting for good, and another until `REVEALED_MAX` newer ones come."""
        if len(text) < LENGTH_MIN or text in self._of_settings or (text in self._revealed and not is_setting):
            return
        with self._lock:
            (self._of_settings if is_setting else self._revealed)[text] = _forms_of(text)
            if len(self._revealed) > REVEALED_MAX:
                del self._revealed[next(iter(self._revealed))]
            found = frozenset().union(*self._of_settings.values(), *self._revealed.values())
            self.forms = [MARK, *sorted(found, key=len, reverse=True)]
        self.on_added(text, is_setting)

    def masked(self, text: str) -> str:
        """Return a text with `***` in place of each known secret."""
        for form in self.forms:
            if form in text:
                text = hidden(text) if form is MARK else text.replace(form, BLANK)
        return text


known = KnownSecrets()
"""The secrets of this process."""

hide = known.add
masked_text = known.masked

_errors: dict[str, str] = {}  # replaced as a whole, since other threads read it


def hide_settings(settings: Mapping[str, Any]) -> None:
    """Mask the secrets in the settings of a node, as long as this process lives."""
    for text in _secrets_in(settings):
        known.add(text, is_setting=True)


def replace_error(text: str, shown: str) -> None:
    """Let `shown_text` put `shown` in place of the text of an error, until `ERRORS_MAX` newer ones come."""
    global _errors
    if len(text) >= LENGTH_MIN and text not in shown:
        _errors = dict([*(each for each in _errors.items() if each[0] != text), (text, shown)][-ERRORS_MAX:])


def shown_text(text: str) -> str:
    """Return a text without the known secrets, and with the recent errors in it as their redactor has left them."""
    text = masked_text(text)
    for error, shown in _errors.items():
        text = text.replace(error, shown)
    return text


def masked_line(line: bytes) -> bytes:
    """Return an event, which is encoded as JSON, with `shown_text` for each of its texts."""
    if len(known.forms) == 1 and not _errors and line.isascii():
        return line
    text = line.decode()
    if "\\" not in text and shown_text(text) == text:  # an escape may be within a secret
        return line
    event = msgspec.json.decode(line)
    return msgspec.json.encode({name: value if name in _KEPT else _masked(value) for name, value in event.items()})


def _masked(value: Any) -> Any:
    if isinstance(value, dict):
        return {masked_text(key): _masked(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_masked(item) for item in value]
    return shown_text(value) if isinstance(value, str) else value


def _forms_of(text: str) -> frozenset[str]:
    content = text.encode("utf-8", "surrogatepass")
    return frozenset({text, repr(text)[1:-1], quote(content), quote(content, safe=""), quote_plus(content)})


def _secrets_in(settings: Mapping[str, Any]) -> Iterator[str]:
    """Yield the secrets within some settings.

    A test or a parent may give any object, such as a mock, a lazy mapping, or a tree whose parts know their parent.
    """
    waiting = list(settings.values())
    seen = {}  # holding a part keeps its `id` from being used again
    while waiting:
        value = waiting.pop()
        kind: Any = type(value)  # the `__class__` of a mock names the class that it stands for
        if kind in PLAIN or id(value) in seen:
            continue
        seen[id(value)] = value
        if is_secret(kind):
            yield from _text_of(value)
        elif issubclass(kind, dict | MappingProxyType):
            waiting += value.values()
        elif issubclass(kind, UserDict | ChainMap):
            waiting += vars(value).values()  # their own methods may be lazy
        elif issubclass(kind, list | tuple | set | frozenset):
            waiting += value
        elif is_model(kind):
            waiting += vars(value).values()
        elif is_struct(kind):
            waiting += [getattr(value, name, None) for name, _ in names_of(kind)]


def _text_of(secret: Any) -> Iterator[str]:
    with contextlib.suppress(Exception):  # a user's class may fetch the value, or take arguments for that
        revealed = secret.reveal() if isinstance(secret, Secret) else secret.get_secret_value()
        yield revealed.decode(errors="replace") if isinstance(revealed, bytes) else str(revealed)
