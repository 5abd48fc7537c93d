"""Makes the object on which the user's `run` is called.

All runs of a process begin with the same settings and defaults, and each replay has to see them unchanged. So each
execution gets an object of its own, with copies of all that can change.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from zactor.actor import describe
from zactor.kernel.runtime import class_of
from zactor.stateful.workflows.calls import TO_RUN, ExecutionPlan
from zactor.stateful.workflows.execution import Execution
from zactor.table import Table
from zactor.values.wire.copying import copied

if TYPE_CHECKING:
    from zactor.stateful.workflows.workflow import Workflow


def new_execution(entity: Workflow, address: str, nonce: str, plan: ExecutionPlan = TO_RUN) -> Execution:
    """Return an execution on a new object, with the settings and links of an entity and fresh containers."""
    kind = type(entity)
    durability = class_of(kind)
    workflow = kind.__new__(kind)
    about = describe(kind)
    given = vars(entity)
    own = vars(workflow)
    own["_cell"] = given["_cell"]
    for name in (*about.links, *about.topics):
        if name in given:
            own[name] = given[name]
    for name, value in (durability.changeable | durability.defaults).items():
        own.setdefault(name, Table(value) if value.__class__ is Table else copied(value, shares_handles=True))
    if durability.tensors is not None:
        own.update(durability.tensors.copies())
    for name in about.settings:
        if name in given:
            own[name] = given[name] if isinstance(given[name], int | str) else copied(given[name], shares_handles=True)
    return Execution(workflow, address, nonce, plan)
