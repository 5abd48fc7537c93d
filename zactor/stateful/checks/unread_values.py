"""Notices stored values that new code would open, and then never read. Pure.

- An attribute has a new name, and the class no new `version`. Rename `self.total` to `self.hits`: `hits` gets its
  default, and nobody reads `total`. Each half alone is harmless, since an attribute may be added or left unused. So
  only a state with both halves gets a warning. Nobody declares attributes, so the code says which are in use. A class
  that hands `self` to other code, as to `setattr`, may use any attribute, and gets no warning.
- A keyed actor has become a workflow, or the other way round. Both store entities in the same way, so the node starts.
  But a workflow reads no attribute of an actor, and an actor continues no run.

Neither is refused: earlier deploys may have left the state so, and unchanged code has to start.
"""

from __future__ import annotations

from collections.abc import Iterable

from zactor.actor import Actor
from zactor.kernel.runtime import class_of
from zactor.stateful.durable.entries import ATTRIBUTES, CLASS, DELETED, RUN_SHAPES, Entries
from zactor.stateful.durable.steps import STEPS
from zactor.stateful.introspection.outlines import outline_of, used_attributes
from zactor.stateful.sql.run_columns import is_run
from zactor.stateful.sql.scans.pages import split_attributes
from zactor.stateful.workflows.history import HEADER
from zactor.stateful.workflows.workflow import Workflow
from zactor.values.codec import decode_any

_ADVICE = "To keep them, put the old class back, and give the new one a node with another name"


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


def may_have_orphans(kind: type[Actor], shared: Iterable[bytes]) -> bool:
    """Return whether any shared entries belong to a workflow while `kind` is an actor, or the other way round."""
    return any((RUN_SHAPES in decode_any(each)) != issubclass(kind, Workflow) for each in shared)


def warning_of_orphan(kind: type[Actor], entries: Entries) -> str:
    """Return why an entity is out of reach for a class, or ""."""
    attributes = entries.values[ATTRIBUTES]
    stored = split_attributes(attributes).keys() - {STEPS}
    is_workflow = issubclass(kind, Workflow)
    if is_workflow and stored and HEADER not in stored:
        return f"a keyed actor stored it, and {kind.__name__} is a Workflow: such entities are out of reach. {_ADVICE}"
    if not is_workflow and is_run(attributes):
        return f"it is a run, and {kind.__name__} is no Workflow: such runs are out of reach. {_ADVICE}"
    return ""
