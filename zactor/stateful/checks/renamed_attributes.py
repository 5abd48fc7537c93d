"""Notices that an attribute of a durable class has a new name, and the class no new `version`.

Rename `self.total` to `self.hits`, and the state still opens: `hits` gets its default, and nobody reads `total`. Each
half alone is harmless, since an attribute may be added or left unused. So only a state with both halves gets a warning.
It is never refused: two earlier changes may have left it so, and unchanged code has to start.

Nobody declares attributes, so the code says which are in use. A class that hands `self` to other code, as to
`setattr`, may use any attribute, and gets no warning.
"""

from __future__ import annotations

from zactor.actor import Actor
from zactor.kernel.runtime import class_of
from zactor.stateful.durable.entries import ATTRIBUTES, CLASS, DELETED, Entries
from zactor.stateful.durable.steps import STEPS
from zactor.stateful.introspection.outlines import outline_of, used_attributes
from zactor.stateful.sql.scans.pages import split_attributes
from zactor.values.codec import decode_any


def warning_of_rename(kind: type[Actor], entries: Entries) -> str:
    """Return why a class seems to have renamed an attribute of this state, or ""."""
    if not has_defaults(kind) or ATTRIBUTES not in entries.values:
        return ""
    outline = outline_of(kind)
    if tuple(entries.values[CLASS]) != (kind.__name__, outline.version):
        return ""
    stored = split_attributes(entries.values[ATTRIBUTES])
    deleted = decode_any(entries.values[DELETED]) if DELETED in entries.values else ()
    new = [name for name in outline.started if name not in stored and name not in deleted]
    if not new or (used := used_attributes(kind)) is None:
        return ""
    known = {STEPS, *used, *outline.columns, *outline.tables, *outline.settings}
    unused = [name for name in stored if name not in known]
    if not unused:
        return ""
    return (
        f"{kind.__name__} no longer uses the stored {_listed(unused)}, and {_listed(new)} begins with a default. "
        "If that is a rename, the old value is still stored; "
        f"give {kind.__name__} version={outline.version + 1} and an `upgrade` that moves or deletes the old value"
    )


def has_defaults(kind: type[Actor]) -> bool:
    """Return whether each start of a class sets an attribute that is stored. A workflow stores none."""
    return not class_of(kind).is_workflow and bool(outline_of(kind).started)


def _listed(names: list[str]) -> str:
    return ", ".join(f"self.{name}" for name in names)
