"""Checks a topology against its kinds: the kinds exist, and the settings and links of the nodes fit them."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import msgspec

from zactor.actor import Actor, ActorLink, NodeConfig, describe
from zactor.errors import UserError
from zactor.topology.diagnostics import Diagnostics, join
from zactor.topology.facts import asked_of, secrets_of
from zactor.topology.imports import Imports
from zactor.topology.links import Links, expand
from zactor.topology.model import NodeSpec, node_name
from zactor.topology.plugins import registry
from zactor.topology.plugins.settings import convert_settings
from zactor.topology.refitting import refit_settings
from zactor.topology.source import SourceTree
from zactor.topology.subscriptions import check_topics
from zactor.values.input.words import digits_kept


def find_kinds(
    nodes: dict[str, NodeSpec],
    environments: Mapping[str, Mapping[str, str]],
    homes: Mapping[str, str],
    tree: SourceTree,
    folder: Path,
    report: Diagnostics,
) -> dict[str, type[Actor]]:
    """Import the kind of each node, and return the classes by node. Report failed imports and abstract classes.

    The report is also told which settings are secret, so that it blanks them.

    A file is imported with the environment of its first node. `homes` has the process of each instance in a group.
    `tree` is the mapping `nodes` of the file.
    """
    kinds: dict[str, type[Actor]] = {}
    found: dict[str, type[Actor] | UserError] = {}
    secrets: dict[str, tuple[str, ...] | None] = {}
    imports = Imports()
    mixed = _mixed(nodes, homes)
    for node in nodes.values():
        if node.kind not in found:
            try:
                kind = imports.find(node.kind, folder, environments[node.name], is_alone=node.kind not in mixed)
                _check_is_concrete(kind)
                found[node.kind] = kind
                secrets[node.kind] = secrets_of(kind)
            except UserError as error:
                found[node.kind] = error
                secrets[node.kind] = None if registry.is_by_class(node.kind) else ()
        report.hide_settings(node.name, secrets[node.kind])
        if isinstance(each := found[node.kind], UserError):
            report.add(tree.place(node.name, "kind"), join("nodes", node.name, "kind"), str(each))
        else:
            kinds[node.name] = each
    return kinds


def _check_is_concrete(kind: type[Actor]) -> None:
    """Raise `UserError` for an abstract class, whose keyed node would become ready and then fail at each message."""
    if missing := sorted(getattr(kind, "__abstractmethods__", ())):
        raise UserError(
            f"{kind.__name__} is abstract; implement {' and '.join(missing)} in that class, or use a concrete subclass "
            "as the node's kind"
        )


def _mixed(nodes: dict[str, NodeSpec], homes: Mapping[str, str]) -> set[str]:
    """Return the users' kinds that share a process with another kind of a user."""
    together: dict[str, set[str]] = {}
    for instance, home in homes.items():
        node = nodes.get(node_name(instance))
        if node is not None and registry.is_by_class(node.kind):
            together.setdefault(home, set()).add(node.kind)
    return {kind for kinds in together.values() if len(kinds) > 1 for kind in kinds}


def check_nodes(
    nodes: dict[str, NodeSpec],
    counted: dict[str, NodeSpec],
    kinds: dict[str, type[Actor]],
    tree: SourceTree,
    report: Diagnostics,
) -> dict[str, NodeConfig]:
    """Report settings and links that do not fit. If all fit, return each node's `NodeConfig`; else nothing.

    `counted` has the nodes whose instances are known, so that links can be followed. A kind's links to its own replicas
    are added to `nodes` and `counted` in place. `tree` is the mapping `nodes` of the file.
    """
    for name, kind in kinds.items():
        node = nodes[name]
        own = {role: (name,) for role, link in describe(kind).links.items() if link.own and _has_others(node, link)}
        for known in (nodes, counted):
            if own and name in known:
                known[name] = msgspec.structs.replace(known[name], links=own | known[name].links)
    before = report.count
    links = Links(counted, kinds, tree, report)
    for name, kind in kinds.items():
        check_settings(kind, nodes[name].settings, tree, (name, "settings"), "nodes", report)
        links.check(nodes[name])
        check_topics(nodes[name], counted, kinds, tree, report)
    if report.count > before:
        return {}
    placed = placed_nodes({name: nodes[name] for name in kinds if name in counted}, kinds)
    _check_placed(placed, kinds, tree, report)
    return placed


def _has_others(node: NodeSpec, link: ActorLink) -> bool:
    """Return whether a node's link to itself has targets: other entities, or other replicas."""
    return bool(link.keyed and node.keyed) if node.sharding else node.replicas is not None


def check_settings(
    kind: type[Actor],
    settings: dict[str, Any],
    tree: SourceTree,
    path: tuple[str, ...],
    within: str,
    report: Diagnostics,
) -> None:
    """Report the settings that do not fit a kind. If all fit, change their numbers to forms that keep all digits in
    JSON.
    """
    if (written := tree.follow(*path)) is not None:
        refit_settings(kind, settings, written, (within, *path), report)
    _converted, problems = convert_settings(kind, settings)
    for problem in problems:
        steps = (*path, *problem.path)
        report.add(tree.place(*steps, of_key=problem.of_key), join(within, *steps), problem.message, problem.hint)
    if not problems:
        types = describe(kind).settings
        settings.update({name: digits_kept(value, types[name].type) for name, value in settings.items()})


def _check_placed(
    nodes: dict[str, NodeConfig], kinds: dict[str, type[Actor]], tree: SourceTree, report: Diagnostics
) -> None:
    """Report the errors that the kinds' own checks find in nodes whose settings and links fit."""
    for name, node in nodes.items():
        for word, text in asked_of(kinds[name], "check_config", node, list):
            path = (name, "links" if word in node.links else "settings", word)
            report.add(tree.place(*path), join("nodes", *path), text)


def placed_nodes(nodes: dict[str, NodeSpec], kinds: dict[str, type[Actor]]) -> dict[str, NodeConfig]:
    """Return the `NodeConfig` of each correct node: its converted settings, and the targets of its links."""
    placed = {name: _placed(node, kinds[name], nodes) for name, node in nodes.items()}
    for node in placed.values():
        for role, targets in node.links.items():
            names = dict.fromkeys(node_name(target) for target in targets)
            node.linked[role] = tuple(placed[target] for target in names if target in placed)
    return placed


def _placed(node: NodeSpec, kind: type[Actor], nodes: dict[str, NodeSpec]) -> NodeConfig:
    about = describe(kind)
    defaults = {name: setting.default for name, setting in about.settings.items()}
    instances = node.instances()
    links = {role: expand(node.links.get(role, ()), node, instances[0], nodes) for role in about.links}
    converted, _problems = convert_settings(kind, node.settings)
    settings = defaults | converted
    return NodeConfig(node.name, settings, links, {}, tuple(instances), tuple(kind._wires), node.kind)
