"""Finds the objects that an earlier export had and a new export lacks, since `kubectl apply` removes nothing."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from zactor.kubernetes.kubectl import Kubectl
from zactor.kubernetes.manifests import COMPONENT, INSTANCE, Manifests, Object

KINDS = "statefulsets,services,poddisruptionbudgets,configmaps,secrets,cronjobs"
"""The kinds of objects that an export may have or lack."""

_HEAD = re.compile(
    r"^kind: (\w+)\nmetadata:\n  name: '?([\w-]+)'?\n(?:  .*\n)*?    " + COMPONENT + r": '?([\w-]+)", re.M
)


class Named(NamedTuple):
    """The kind, the name and the component label of a Kubernetes object."""

    kind: str
    name: str
    component: str


def names_of(objects: Iterable[Object]) -> set[Named]:
    return {
        Named(each["kind"], each["metadata"]["name"], each["metadata"].get("labels", {}).get(COMPONENT, ""))
        for each in objects
    }


def names_in(text: str) -> set[Named]:
    """Return the names of the objects in a file of an export."""
    return {Named(*found) for found in _HEAD.findall(text)}


def advice(made: Manifests, before: set[Named], now: set[Named]) -> Iterator[str]:
    """Yield the kubectl commands that delete removed objects: a line for each StatefulSet, and one for the rest."""
    kubectl = " ".join(Kubectl(made.options.namespace).words)
    kept = {(each.kind, each.name) for each in now}
    gone = sorted(each for each in before if (each.kind, each.name) not in kept)
    sets = [each.component for each in gone if each.kind == "StatefulSet"]
    for component in sets:
        chosen = f"{INSTANCE}={made.name()},{COMPONENT}={component}"
        yield f"5-{component}.yaml is removed; end its pods with: {kubectl} delete statefulset,service,pdb -l {chosen}"
    if others := [each for each in gone if each.component not in sets or each.kind in ("ConfigMap", "Secret")]:
        has_budget = any(each.kind == "PodDisruptionBudget" for each in others)
        why = ", and a pod with two budgets cannot be drained" if has_budget else ""
        names = " ".join(f"{each.kind.lower()}/{each.name}" for each in others)
        yield f"this export no longer has some objects{why}; after the apply: {kubectl} delete {names}"
