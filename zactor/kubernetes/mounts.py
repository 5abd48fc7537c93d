"""The files that pods get (topology, code and data), divided into public files for ConfigMaps and secret files.

A pod reads the topology's file again. So values that came from this computer are written out: secret settings, and the
variables of `env_file`s. These values are in a second file, in a Secret, which the topology's file includes.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from zactor.errors import UserError
from zactor.kubernetes.inside import FOLDER, NAME
from zactor.launchers.remote import shipping
from zactor.launchers.remote.shipping import Gap, named_files, texts_in
from zactor.launchers.remote.sources import Shipment, gathered_in, origin_of
from zactor.topology import source
from zactor.topology.compose import as_text, escaped
from zactor.topology.diagnostics import Diagnostics
from zactor.topology.environment import Environments
from zactor.topology.model import NodeSpec, Process, Topology

INCLUDED = ".secrets.yaml"

SECRET_LENGTH_MIN = 4
"""A secret of this length is also searched for in other settings and in data files. A shorter text occurs by chance."""


class Mounts:
    """The files of a topology's pods, by path. `gaps` has the files that the pods would lack. Raises `UserError`."""

    def __init__(self, topology: Topology) -> None:
        self._topology = topology
        values = [node.settings.get(name) for node in topology.nodes.values() for name in node.secrets]
        self._secrets = {text for value in values for text in texts_in(value) if len(text) >= SECRET_LENGTH_MIN}
        shipment = gathered_in(topology)
        self.gaps = [*shipping.gaps(shipment, topology.nodes.values(), topology), *_only_here(shipment, topology)]
        self.gaps += shipping.unset(shipment, topology.processes, is_certain=True)
        public, private = self._divided()
        shared = set(shipment.files)  # before `_keys_of` adds the files that only a gateway's pods get
        keys = {name: list(self._keys_of(node, shipment, public)) for name, node in topology.nodes.items()}
        sources = shipment.sources()  # after `_keys_of`, whose files may move the root
        root = shipment.root
        secret = {each for each in shipment.data if self._is_secret(each, shipment.files[each])}.union(*keys.values())
        names = {path: str(path.relative_to(root)) for path in sorted(shipment.files)}

        self.name = sources.name
        self.programs = sources.programs
        self.code = {name: shipment.files[path] for path, name in names.items() if path not in secret}
        self.secret = {name: shipment.files[path] for path, name in names.items() if path in secret}
        self._shared = [names[path] for path in secret & shared]  # the secret files of all pods
        self._own = {node: [names[path] for path in paths] for node, paths in keys.items()}  # those of gateways
        if private:
            public["include"] = INCLUDED
            self._shared.append(os.path.join(sources.within, INCLUDED))
            self.secret[self._shared[-1]] = _text(_in_order(public, private))
        is_same = not private and public == _parsed(topology)
        self.topology = {NAME: topology.text.encode() if is_same else _text(public)}
        if sources.within:
            self.topology[FOLDER] = os.fsencode(sources.within)

    def secret_of(self, nodes: set[str]) -> list[str]:
        """Return the secret files of a pod with these nodes. Only a gateway's own pods get the gateway's keys."""
        return sorted({*self._shared, *(path for node in nodes for path in self._own.get(node, ()))})

    def keys_of(self, nodes: set[str]) -> dict[str, bytes]:
        """Return the secret files, such as keys, that the gateways among these nodes read: the content by path."""
        return {path: self.secret[path] for node in sorted(nodes) for path in self._own.get(node, ())}

    def _divided(self) -> tuple[dict[str, Any], dict[str, Any]]:
        """Return the topology's parsed YAML in two parts: one without the secrets, and one with only the secrets."""
        topology = self._topology
        public = _parsed(topology)
        private: dict[str, Any] = {}

        def hide(path: tuple[str, ...], value: Any) -> None:
            branch = private
            place = public
            for step in path[:-1]:
                branch = branch.setdefault(step, {})
                place = place.get(step, {})
            branch[path[-1]] = value
            place.pop(path[-1], None)

        for name, node in topology.nodes.items():
            for setting, value in list(public["nodes"][name].get("settings", {}).items()):
                if setting in node.secrets and value is not None:
                    hide(("nodes", name, "settings", setting), escaped(node.settings[setting]))
                elif self._has_secret(value):
                    hide(("nodes", name, "settings", setting), value)
        for path, entries, variables in _layers(public, topology):
            written = entries.get("env", {})
            for name, value in variables.items():
                if name not in written:
                    hide((*path, "env", name), escaped(value))
            for name in [name for name, value in written.items() if self._has_secret(value)]:
                hide((*path, "env", name), written[name])
            entries.pop("env_file", None)
        if self._has_secret(public.get("try")):
            hide(("try",), public["try"])
        return public, private

    def _keys_of(self, node: NodeSpec, shipment: Shipment, public: dict[str, Any]) -> Iterator[Path]:
        """Add a gateway's secret files to `shipment`, and yield their paths. A missing file becomes a `Gap`.

        An absolute path in a setting is replaced in `public` by a relative one.
        """
        for setting, name in named_files(node, node.secret_files):
            path = place = Path(os.path.abspath(shipment.folder / os.path.expanduser(name)))
            if not os.path.isfile(path):
                self.gaps.append(Gap(f"nodes.{node.name}.settings.{setting}: there is no file {path} for its pods"))
                continue
            if name[0] in "/~":
                place = shipment.folder / f".{node.name}.{setting}"
                public["nodes"][node.name]["settings"][setting] = place.name
            shipment.add_file(path, place)
            yield place

    def _has_secret(self, value: Any) -> bool:
        return any(secret in text for text in texts_in(value) for secret in self._secrets)

    def _is_secret(self, path: Path, content: bytes) -> bool:
        """Return whether a data file is secret: by its name, by its mode, or because it contains a secret setting."""
        return (
            path in shipping.secret_files(self._topology)
            or path.name.startswith(".env")
            or not path.stat().st_mode & 0o044  # only the owner may read it
            or any(secret.encode(errors="replace") in content for secret in self._secrets)
        )


def _only_here(shipment: Shipment, topology: Topology) -> Iterator[Gap]:
    """Yield the files and modules that a host may have itself, but a pod has only through its image."""
    for name in shipment.fixed:
        yield Gap(f"{name} is not shipped; name it by a path that is relative to the topology")
    for module in sorted(shipment.installed):
        if not re.search(r"/(site|dist)-packages/", origin := origin_of(module)):
            yield Gap(f"{module} ({origin}) is not shipped; install it in the image", is_certain=False)
    for node in topology.nodes.values():
        for setting, name in named_files(node, {*node.paths} - {*node.secret_files, *node.secrets}):
            if name[0] in "/~" and os.path.isfile(path := Path(name).expanduser()):
                hint = "put it into the image, or name it by a relative path and add it to `files`"
                text = f"nodes.{node.name}.settings.{setting}: {name} is not shipped; {hint}"
                yield Gap(text, is_certain=path.is_relative_to(topology.folder))


def _layers(
    tree: dict[str, Any], topology: Topology
) -> Iterator[tuple[tuple[str, ...], dict[str, Any], dict[str, str]]]:
    """Yield each place of a topology's YAML that may have `env`: its path, its entries, its `env_file`'s variables."""
    files = Environments(Path(topology.folder), topology.taken)
    yield (), tree, files.environment([topology.env])
    for group in ("processes", "nodes"):
        for name, entries in tree.get(group, {}).items():
            written = entries.get("env_file", [])
            listed = [written] if isinstance(written, str) else written
            names = [each for file in listed for each, *_ in files.read(file)]
            own = [each for each in topology.processes if name == _owner(each, group)]
            found = [{each: process.environment[each] for each in names} for process in own] or [{}]
            if any(each != found[0] for each in found):
                raise UserError(
                    f"cannot export to Kubernetes: nodes.{name}.env_file gives the node's replicas different values, "
                    "but the export supports only one set of values per node. Set env_file under `processes` instead, "
                    "for each process"
                )
            yield (group, name), entries, found[0]


def _owner(process: Process, group: str) -> str:
    """Return the key under which `processes` or `nodes` has the `env_file` of a process."""
    return process.name if group == "processes" else process.instances[0].node


def _in_order(public: dict[str, Any], private: dict[str, Any]) -> dict[str, Any]:
    """Return a topology's secret YAML with every node and process in order, since an included file sets their order."""
    groups = [group for group in ("nodes", "processes") if group in private]
    return private | {group: {name: private[group].get(name, {}) for name in public[group]} for group in groups}


def _parsed(topology: Topology) -> dict[str, Any]:
    tree = source.parse(topology.text, Diagnostics(topology.file, topology.text))
    assert tree is not None, "it was read before"
    found: dict[str, Any] = tree.plain()
    return found


def _text(tree: dict[str, Any]) -> bytes:
    return f"{as_text(tree)}\n".encode()
