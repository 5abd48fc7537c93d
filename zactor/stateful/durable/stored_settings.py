"""Finds the settings that handlers have changed, since a start may compute its timers from them. Pure."""

from __future__ import annotations

import contextlib

from zactor.actor import Actor, describe
from zactor.stateful.durable.entries import ATTRIBUTES, CLASS, Entries
from zactor.values.storing.stored import loads


def stored_settings(actor: Actor, source: Entries, version: int) -> dict[str, object]:
    """Return the stored settings for the start of an object of this `version`, which has the topology's so far.

    A setting that the start itself changes is left out, as it would be changed twice.
    """
    content = source.values.get(ATTRIBUTES, b"")
    names = [name for name in describe(type(actor)).settings if name.encode() in content]
    if not names:
        return {}
    from zactor.stateful.introspection.outlines import outline_of  # these two import the durable runtime
    from zactor.stateful.sql.scans.pages import split_attributes

    stored = split_attributes(content)
    _, stored_version = source.values[CLASS]
    found = {}
    for name in (stored.keys() & names).difference(outline_of(type(actor)).may_be_started):
        with contextlib.suppress(ValueError):  # the load converts or refuses a value of a changed class
            value = loads(bytes(stored[name]))
            if stored_version == version or value.__class__ is getattr(actor, name, None).__class__:
                found[name] = value
    return found
