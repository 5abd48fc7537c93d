"""Notices that a keyed actor has become a workflow, or the other way round. Pure.

Both store entities in the same way, so the node starts. But a workflow reads no attribute of an actor, and an actor
continues no run. This is only a warning, since an earlier deploy may have made the change.
"""

from __future__ import annotations

from collections.abc import Iterable

from zactor.actor import Actor
from zactor.stateful.durable.entries import ATTRIBUTES, RUN_SHAPES, Entries
from zactor.stateful.durable.steps import STEPS
from zactor.stateful.sql.run_columns import is_run
from zactor.stateful.sql.scans.pages import split_attributes
from zactor.stateful.workflows.history import HEADER
from zactor.stateful.workflows.workflow import Workflow
from zactor.values.codec import decode_any

_ADVICE = "To keep them, put the old class back, and give the new one a node with another name"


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
