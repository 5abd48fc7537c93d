"""Writes log events for people and as JSON. A log has a million of them, so each costs a few microseconds."""

from __future__ import annotations

import functools
import re
import sys
from typing import Any

from zactor.cli.common import clock_of, print_json, to_json, with_units
from zactor.cli.screen import BOLD, CYAN, DIM, GREEN, RED, RESET, YELLOW, has_colours
from zactor.debug.runlog import Event, time_ns
from zactor.kernel.events import STAMPS
from zactor.live.logs import PRINTED
from zactor.text import harmless

HIDDEN = STAMPS | {"process", "true_ns"}
"""Fields that only `--json` shows."""

LEVEL_STYLES = {"debug": DIM, "info": GREEN, "warning": YELLOW, "error": RED}

_NO_FIELDS = HIDDEN | {"level", "node", "event", "traceback"}
_NO_FIELDS_OF_PRINTED = _NO_FIELDS | {"text", "goes_on"}

_needs_quotes = re.compile(r'[ "=\n]|^$').search
_clock_of_ms = functools.lru_cache(1)(lambda at_ms: clock_of(at_ms * 10**6))


def node_of(event: Event) -> str:
    """Return the node that logged an event, or the process where no node did."""
    return str(event.get("node") or event.get("process") or "")


def show_event(event: Event, as_json: bool) -> None:
    """Write one event of a log, as a line for people or as JSON."""
    if as_json:
        print_json({"at_ns": time_ns(event)} | event)
    else:
        sys.stdout.write(text_of(event, has_colours()))


def text_of(event: Event, is_coloured: bool = False, has_id: bool = False) -> str:
    """Return time, node, level, name and fields of an event as a line, and its traceback below.

    `has_id`: the id of its message is the last field, by which other commands find that.
    """
    name, left_out = event.get("event", ""), _NO_FIELDS
    if name == PRINTED:
        name, left_out = event.get("text", ""), _NO_FIELDS_OF_PRINTED
    fields = {key: value for key, value in event.items() if key not in left_out}
    if has_id and "message_id" in event:
        fields["message_id"] = event["message_id"]
    clock, node, level = _clock_of_ms(time_ns(event) // 10**6), node_of(event), str(event.get("level", ""))
    pairs = [f"{key}={value if value.__class__ is int else _plain(value)}" for key, value in fields.items()]
    words = " ".join(pairs)
    if "_ns=" in words or "_bytes=" in words:
        pairs = [f"{key}={_plain(value)}" for key, value in with_units(fields).items()]
        words = " ".join(pairs)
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


def _plain(value: Any) -> str:
    return value if isinstance(value, str) and not _needs_quotes(value) else to_json(value)
