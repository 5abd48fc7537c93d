"""Formats log events as lines for people. A log may have a million events, so each must take only microseconds."""

from __future__ import annotations

import functools
import re
from json.encoder import encode_basestring
from typing import Any

from zactor.logs.reading.blame import is_in_hook
from zactor.logs.reading.runlog import Event, clock_of, time_ns, time_text
from zactor.system.terminal import BOLD, CYAN, DIM, GREEN, RED, RESET, YELLOW
from zactor.units import with_units
from zactor.values.input.words import to_json
from zactor.values.texts.event_names import BY_USER, ERROR_CLASS, PRINTED, STAMPS, TRUE_NS, own_name
from zactor.values.texts.text import harmless

HIDDEN = STAMPS | {"process", TRUE_NS, BY_USER}
"""Fields that only `--json` shows."""

LEVEL_STYLES = {"debug": DIM, "info": GREEN, "warning": YELLOW, "error": RED}

_NO_FIELDS = HIDDEN | {"level", "node", "event", "traceback"}
_NO_FIELDS_OF_FAILURE = _NO_FIELDS | {ERROR_CLASS}
_NO_FIELDS_OF_PRINTED = _NO_FIELDS | {"text", "goes_on"}

_REDRAWING = re.compile(r"\x1b\[(?:\d*[AK]|\?25[hl])")
"""The sequences with which a progress bar moves up, erases its line, and hides the cursor."""

_is_word = re.compile(r'[^ "=\n]+').fullmatch
_clock_of_second = functools.lru_cache(1)(lambda second: clock_of(second * 10**9)[:-3])  # without the milliseconds


def node_of(event: Event) -> str:
    """Return the node that logged an event, or the process where no node did."""
    return str(event.get("node") or event.get("process") or "")


def text_of(event: Event, is_coloured: bool = False, has_id: bool = False) -> str:
    """Return time, node, level, name and fields of an event as a line, with its traceback below.

    With `has_id`, the last field is the id of the message, which `trace` and `replay` take. A failure always has the
    id.
    """
    name = event.get("event", "")
    left_out = _NO_FIELDS_OF_FAILURE if name == "handler_failed" else _NO_FIELDS
    if name == PRINTED and BY_USER not in event and "text" in event:
        name = last_state(str(event["text"]))
        left_out = _NO_FIELDS_OF_PRINTED
    # The common types are tested in line, to save a call for each field.
    pairs = [
        f"{key}={value if (kind := value.__class__) is int or (kind is str and _is_word(value)) else _json(value)}"
        for key, value in event.items()
        if key not in left_out
    ]
    words = " ".join(pairs)
    if "_ns=" in words or "_bytes=" in words:  # a cheap test, so that most events skip `with_units`
        fields = with_units({key: value for key, value in event.items() if key not in left_out})
        pairs = [
            f"{key}={each if isinstance(each, str) and _is_word(each) else _json(each)}" for key, each in fields.items()
        ]
        words = " ".join(pairs)
    if "message_id" in event and (has_id or _is_failure(event)):
        is_after = is_in_hook(event) and own_name(event) == "handler_failed"
        pairs.append(f"{'last_message_id' if is_after else 'message_id'}={event['message_id']}")
        words = " ".join(pairs)
    if TRUE_NS in event:
        clock = f"{time_text(event):>12}"
    else:
        second, ms = divmod(time_ns(event) // 10**6, 1000)
        clock = f"{_clock_of_second(second)}{ms:03d}"
    node = node_of(event)
    level = str(event.get("level", ""))
    if is_coloured:
        words = " ".join(CYAN + harmless(pair).replace("=", f"{RESET}=", 1) for pair in pairs)
        head = f"{DIM}{clock}{RESET} {harmless(node):12} [{LEVEL_STYLES.get(level, '')}{harmless(level):7}{RESET}]"
        line = f"{head} {BOLD}{harmless(str(name))}{RESET} {words}"
    else:
        line = f"{clock} {node:12} [{level:7}] {name} {words}"
        line = line if line.isprintable() else harmless(line)
    line = line.rstrip().replace("\n", "\n    ") + "\n"
    if traceback := event.get("traceback"):
        line += "".join(f"    {harmless(each)}\n" for each in str(traceback).splitlines())
    return line


def last_state(printed: str) -> str:
    """Return the last state of a printed line that redraws itself by carriage returns, as a progress bar does."""
    if "\r" not in printed:
        return printed
    states = _REDRAWING.sub("", printed).split("\r")
    return next((state for state in reversed(states) if state.strip()), "")


def _is_failure(event: Event) -> bool:
    """Whether an event reports a failure. Refusals and failed attempts have a lower level, and the field `error`."""
    return event.get("level") == "error" or "error" in event


def _json(value: Any) -> str:
    return encode_basestring(value) if value.__class__ is str and value.isascii() else to_json(value)
