"""Finds the placements in which an import of a user's file would get another module than in a process of its own.

Such a placement is refused. So is an import that gets an installed module in place of the user's own.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from zactor.errors import UserError
from zactor.topology.diagnostics import Diagnostics, join
from zactor.topology.model import Instance, Process
from zactor.topology.plugins import clashes, registry
from zactor.topology.plugins.clashes import UsersFile

if TYPE_CHECKING:  # its YAML parser would slow down `zactor ask`
    from zactor.topology.source import SourceTree

_FIX = "rename one of the two, or import it by its folder, as in `from south import rates`"

_checked: dict[tuple[tuple[str, ...], str], tuple[Path, ...]] = {}
"""The results of `check_here`: by a node's files and folder, the added import folders with which the check passed."""


def check_imports(processes: Sequence[Process], tree: SourceTree, report: Diagnostics, *, is_inline: bool) -> None:
    """Report each node whose imports depend on the other nodes of its process. `tree` is the mapping `nodes`."""
    first = {each.node: each for process in processes for each in process.instances}
    files = {node: files_of(instance) for node, instance in first.items()}
    everywhere = clashes.folders_of(file for own in files.values() for file in own)
    groups = {tuple(dict.fromkeys(each.node for each in process.instances)): process for process in processes}
    for nodes, process in groups.items():
        folders = clashes.folders_of(file for node in nodes for file in files[node])
        others = () if "PYTHONPATH" in process.environment else everywhere
        for node, file in [(each, one) for each in nodes for one in files[each]]:
            place = (tree.place(node, "kind"), join("nodes", node, "kind"))
            if clash := clashes.clash(file, folders):
                because = f"process {process.name} cannot have two modules with the same name"
                report.add(*place, f"{clash}, since {because}; {_FIX}")
            if found := clashes.borrowed(file, folders, others):
                report.add(
                    *place, f"{found}; add the folder's name to the import, or move the module beside the topology file"
                )
    first_nodes = {file: name for name in reversed(files) for file in files[name]}  # reversed, so the first node wins
    hidden = [(node, text) for file, node in first_nodes.items() for text in clashes.hidden(file, is_inline=is_inline)]
    for file, node in first_nodes.items():
        for text in clashes.hidden(file, is_inline=True):
            if (node, text) not in hidden:  # a simulation would get the module of the program
                report.add_notice(tree.place(node, "kind"), f"{text}, but only in this program; rename one of the two")
    for node, instance in first.items():
        if registry.is_by_class(instance.kind) and not registry.is_file(instance.kind):
            top = instance.kind.partition(":")[0].partition(".")[0]
            text = clashes.hiding(top, [Path(instance.folder)])
            # This form of a kind may well mean the installed module, as in a project that has installed its own wheel.
            if text and not clashes.is_installed_unchanged(top, Path(instance.folder)):
                hidden.append((node, f"the kind {instance.kind} {text}"))
    for node, text in hidden:
        fix = "if both are your package, install it with `pip install -e`; else rename your module, or remove the other"
        report.add(tree.place(node, "kind"), join("nodes", node, "kind"), f"{text}; {fix}")


def check_here(instance: Instance) -> None:
    """Raise `UserError` if a node would get the modules of other files that this Python has imported.

    A simulation runs all its processes in one Python, and the tests of a project share one, too.
    """
    names = _names_of(instance)
    key = (names, instance.folder)
    added = registry.added_folders()
    if not names or _checked.get(key) == added:
        return
    files = files_of(instance)
    for file in files:
        if clash := clashes.clash(file, clashes.folders_of(files, added)):
            raise UserError(
                f"{instance.name}: {clash}, since both modules have the same name and would be loaded "
                f"into one Python process; {_FIX}"
            )
    _checked[key] = added


def _names_of(instance: Instance) -> tuple[str, ...]:
    return tuple(name for name in (instance.kind, *instance.settings.values()) if registry.names_class(name))


def files_of(instance: Instance) -> list[UsersFile]:
    """Return the users' files that a node names as its kind, or in its settings."""
    return clashes.files_of(_names_of(instance), Path(instance.folder))
