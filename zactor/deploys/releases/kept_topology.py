"""Takes the secrets out of a topology that is kept, and puts their present values back in.

A secret from a file or a variable is read from there again, as are the `env_file`s. A secret that was written out has
no such source. It comes from `--set`, else from the running topology, else from the topology's present file.

Not even the hash of a secret is kept, since a short one could be guessed from it. A release only names those that it
has changed, which it finds by comparing with the topology that has run before.
"""

from __future__ import annotations

import contextlib
import functools
import operator
import re
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace

from zactor.errors import UserError
from zactor.topology.model import Env, Instance, NodeSpec, Process, Topology
from zactor.topology.resizes import placed, predecessors
from zactor.values.texts.text import read_text

Steps = tuple[str | int, ...]

LEFT_OUT = "\0"
"""Stands for the value of a secret variable in `env`. No variable can have this value."""

_TELLING_WORDS = r"(PASS(WORD|WD|PHRASE)|SECRET|TOKEN|API.?KEY|CREDENTIALS?|AUTHORIZATION)"
_SECRET_NAME = re.compile(rf"(^|_)(PASS|KEY|DSN)(_|$)|_PWD$|{_TELLING_WORDS}(_|$)|PASSWORD", re.IGNORECASE)
_SECRET_VALUE = re.compile(rf"://[^/\s]*:[^/\s]*@|({_TELLING_WORDS}|\bPWD)\s*=", re.IGNORECASE)
"""A password in a URL, or a secret in a query, a connection string or a list of headers."""


def without_secrets(topology: Topology) -> Topology:
    """Return a topology without the values of secret settings, of `env_file`s, and of variables that sound secret."""

    def blanked(node: NodeSpec, settings: dict[str, Any], _environment: object) -> dict[str, Any]:
        for steps in _secrets_of(node):
            settings = _with_value(settings, steps, "")
        return settings

    processes = tuple(
        replace(each, env=tuple(map(_public, each.env)), environment={}, taken=UNSET, reload=UNSET)
        for each in topology.processes
    )
    nodes = {name: replace(node, env=_public(node.env)) for name, node in topology.nodes.items()}
    bare = replace(topology, nodes=nodes, processes=processes, env=_public(topology.env), text="", taken={}, notices=())
    return _with_settings(bare, blanked)


def left_out(kept: Topology) -> list[str]:
    """Return the secret settings, the secret variables and the `env_file`s whose values a kept topology lacks."""
    names = {".".join(map(str, (node.name, *steps))) for node in kept.nodes.values() for steps in _secrets_of(node)}
    for process in kept.processes:
        for layer in process.env:
            names.update(layer.files, (f"env.{name}" for name, text in layer.values.items() if text == LEFT_OUT))
    return sorted(names)


def changed_secrets(before: Topology | None, after: Topology) -> list[str]:
    """Return the names of the values that differ between two topologies, and that no release of `before` has."""
    if before is None:
        return []
    old = placed(before)
    new = placed(after)
    former = {name: each for each, name in predecessors(after) if each in old}
    found: set[str] = set()
    for name, (process, instance) in new.items():
        if (earlier := old.get(name) or old.get(former.get(name, ""))) is None:
            continue
        found.update(f"env.{each}" for each in _changed_variables(earlier.process, process))
        node = before.nodes.get(earlier.instance.node)
        for steps in () if node is None else _secrets_of(node):
            # A return reads a secret that was removed from its source.
            with contextlib.suppress(LookupError, TypeError):
                if _value_at(earlier.instance.settings, steps) != _value_at(instance.settings, steps):
                    found.add(".".join(map(str, (earlier.instance.node, *steps))))
    removed = old.keys() - new.keys() - set(former.values())
    for name in removed:  # a rollback starts these again, with the values that their files have now
        process = old[name].process
        alike = next((each for each in after.processes if each.env == process.env), None)
        if alike is not None:
            found.update(f"env.{each}" for each in _changed_variables(process, alike))
    return sorted(found)


def _changed_variables(before: Process, after: Process) -> Iterator[str]:
    """Yield the variables that differ, but not those that the kept layers of `before` would set or unset rightly."""
    if before.environment == after.environment:
        return
    kept = {name: text for layer in before.env for name, text in _public(layer).values.items()}
    written = {name for layer in after.env for name in layer.values}
    old_files = {file for layer in before.env for file in layer.files}
    new_files = {file for layer in after.env for file in layer.files}
    for name in before.environment.keys() | after.environment.keys():
        value = before.environment.get(name)
        if value is None:  # a new variable, which a return to `before` has to unset
            is_put_back = name in written or old_files.isdisjoint(new_files)
        else:
            is_put_back = value in (kept.get(name), after.environment.get(name))
        if not is_put_back:
            yield name


def _public(layer: Env) -> Env:
    secret = (name for name, text in layer.values.items() if _SECRET_NAME.search(name) or _SECRET_VALUE.search(text))
    return replace(layer, values=layer.values | dict.fromkeys(secret, LEFT_OUT))


def _secrets_of(node: NodeSpec) -> tuple[Steps, ...]:
    return (*(each.path for each in node.sources), *(node.written_secrets or ()))


def with_secrets(kept: Topology, running: Topology | None, overrides: Sequence[str] = ()) -> Topology:
    """Return a kept topology with the present values of its secrets. Raises `UserError` for one that is missing."""
    secrets = _PresentSecrets(kept, running, overrides)
    filled = _with_settings(kept.with_processes(map(secrets.with_environment, kept.processes)), secrets.with_values)
    return replace(filled, taken=secrets.environments.taken)


def _with_settings(topology: Topology, change: Callable[[NodeSpec, Any, Any], dict[str, Any]]) -> Topology:
    """Change the settings of each node and instance. `change` also gets the environment of the process."""
    nodes = dict(topology.nodes)

    def changed(instance: Instance, process: Process) -> Instance:
        node = topology.nodes.get(instance.node)
        if node is None or not node.secrets:
            return instance
        nodes[node.name] = replace(node, settings=change(node, node.settings, process.environment))
        return replace(instance, settings=change(node, instance.settings, process.environment))

    processes = tuple(each.with_instances(changed(one, each) for one in each.instances) for each in topology.processes)
    return replace(topology, nodes=nodes, processes=processes)


def _with_value(settings: dict[str, Any], steps: Steps, value: Any) -> dict[str, Any]:
    """Set a value within settings. Halfway through a deploy, an instance may lack the setting that its node has."""
    from zactor.topology.secrets import with_value  # with the reader of YAML, which takes a while to import

    with contextlib.suppress(LookupError, TypeError, AttributeError):
        _value_at(settings, steps)
        settings = with_value(settings, steps, value)
    return settings


def _value_at(whole: Any, steps: Steps) -> Any:
    return functools.reduce(operator.getitem, steps, whole)


class _PresentSecrets:
    """Finds the present values of the secrets that a kept topology lacks."""

    def __init__(self, kept: Topology, running: Topology | None, overrides: Sequence[str]) -> None:
        from zactor.topology.environment import Environments

        self._kept = kept
        self._running = running
        self._overrides = overrides
        self.environments = Environments(Path(kept.folder), None if running is None else running.taken)
        for process in () if running is None else running.processes:
            self.environments.taken |= process.taken or {}

    def with_environment(self, process: Process) -> Process:
        """Return a process with its variables."""
        layers = []
        for layer in process.env:
            found = {name: self._variable(process, name) for name, value in layer.values.items() if value == LEFT_OUT}
            layers.append(replace(layer, values=layer.values | found))
        return replace(process, env=tuple(layers), environment=self.environments.environment(layers))

    def with_values(self, node: NodeSpec, settings: dict[str, Any], environment: dict[str, str]) -> dict[str, Any]:
        """Return the settings of a node or of one of its instances, with their secrets."""
        from zactor.topology.secrets import secret_from

        for source in node.sources:
            settings = _with_value(settings, source.path, secret_from(source, self.environments, environment))
        for steps in node.written_secrets or ():
            settings = _with_value(settings, steps, self._setting(node.name, steps, environment))
        return settings

    def _setting(self, node: str, steps: Steps, environment: dict[str, str]) -> Any:
        name = ".".join(map(str, (node, *steps)))
        # `--set` may name the secret itself, or a setting that contains the secret.
        is_set = any(f"{name}.".startswith(each.partition("=")[0] + ".") for each in self._overrides)
        for each in self._names_of(node):
            if self._running is not None and not is_set:
                with contextlib.suppress(LookupError, TypeError):
                    return _value_at(self._running.nodes[each].settings, steps)
            for tree, reader in self._written(("nodes", each, "settings", *steps)):
                return reader.value_of(tree, steps, environment)
        hint = f"pass it with --set {name}=@FILE"
        raise UserError(
            f"cannot find the value of the secret {name}: the topology file no longer has it, and releases (saved "
            f"versions of the topology) do not store secrets; {hint}"
        )

    def _variable(self, process: Process, name: str) -> str:
        nodes = self._names_of(process.instances[0].node)
        for each in () if self._running is None else self._running.processes:
            is_same = each.name == process.name or any(one.node in nodes[1:] for one in each.instances)  # renamed
            if is_same and name in each.environment:
                return each.environment[name]
        for place in (*(("nodes", each) for each in nodes), ("processes", process.name), ()):
            for tree, _ in self._written((*place, "env", name)):
                return str(tree.plain())
        if (value := self.environments.take(name)) is None:
            raise UserError(
                f"the topology file no longer has env.{name}, which this release (a saved version of the topology) "
                "needs. The release did not store the value, since it may be a secret. Set the variable in your "
                f"shell: export {name}=VALUE"
            )
        return value

    def _names_of(self, node: str) -> list[str]:
        """Return the name of a kept node, and the name that the node has had until a return."""
        former = self._kept.nodes[node].was if node in self._kept.nodes else ""
        return [node, former] if former else [node]

    def _written(self, steps: Steps) -> Iterator[tuple[Any, Any]]:
        """Yield the tree at a path of the present file, if there is one, with a reader for its secret."""
        from zactor.topology.compose import FILE_SIZE_MAX, Composer, overrides_from
        from zactor.topology.diagnostics import Diagnostics
        from zactor.topology.secrets import SecretReader

        file = Path(self._kept.folder, Path(self._kept.file).name)
        text = ""
        with contextlib.suppress(UserError):
            text = "" if file.suffix == ".py" else read_text(file, FILE_SIZE_MAX)
        overrides = overrides_from(self._overrides)
        report = Diagnostics(str(file), text)
        # The file may be gone or broken, or lack the node. An override needs only the node's name.
        names = ", ".join(f'"{name}": {{}}' for name in self._kept.nodes)
        for written in (text, f"nodes: {{{names}}}"):
            tree = Composer(report).compose(written, file, overrides)
            for step in steps:
                inner = None if tree is None else tree.value
                parts: Any = dict(enumerate(inner)) if isinstance(inner, list) else inner
                tree = parts.get(step) if isinstance(parts, dict) else None
            if tree is not None:
                yield tree, SecretReader(report, self.environments, overrides)
