"""Rereads `env_file`s and secrets for nodes that a command restarts, and warns of variables that stay as they were."""

from __future__ import annotations

import os
import re
from collections.abc import Collection
from pathlib import Path

import msgspec

from zactor.errors import UserError
from zactor.launchers.forkserver import MARKS_FILE, marks_of_environment
from zactor.live.home.folders import Home, LockFile, command_name
from zactor.topology.model import Instance, Process, Topology
from zactor.values.texts.phrases import first_few
from zactor.values.texts.text import Say

NAMES_MAX = 5
"""The most variables that a warning names."""

_OF_A_SESSION = re.compile(
    r"_|PWD|OLDPWD|SHLVL|SHELL|COLUMNS|LINES|DISPLAY|WINDOW(ID)?|STY|MAIL|PS[0-4]|(NO|FORCE)_COLOR|INVOCATION_ID"
    r"|JOURNAL_STREAM|NOTIFY_SOCKET|(LS_|COLOR|TERM|TMUX|SSH_|XDG_|DBUS_|GPG_|SUDO_|BASH_|HIST|LESS|VSCODE_|VTE_|GNOME_"
    r"|KONSOLE_|KITTY_|WAYLAND_|WT_|WSL|SYSTEMD_|DIRENV_|PYTEST_|ZACTOR_(?!LOG_LEVEL$|COMPILED$)).*"
)
"""Variables that shells, terminals and service managers set, or that only commands read. They get no warning."""


def renewed(topology: Topology, names: Collection[str]) -> tuple[Process, ...]:
    """Read the `env_file`s and secrets of some nodes again. Raises `UserError` if one cannot be read.

    Returns the processes in which something has changed, each with only its named instances.
    """
    chosen = topology.cut_to(names)
    has_files = any(layer.files for process in chosen for layer in process.env)
    has_secrets = any(node.sources for node in topology.nodes.values())
    if topology.has_pods or not (has_files or has_secrets):  # each pod has them from the export
        return ()
    from zactor.topology.environment import Environments  # with the reader of YAML, which takes a while to import
    from zactor.topology.placement import is_inline
    from zactor.topology.secrets import secret_from, with_value

    def with_secrets(instance: Instance, files: Environments, environment: dict[str, str]) -> Instance:
        settings = instance.settings
        node = topology.nodes.get(instance.node)
        for source in node.sources if node is not None else ():
            if source.variable in topology.taken and source.variable not in os.environ | environment:
                continue  # the secret keeps its last value
            settings = with_value(settings, source.path, secret_from(source, files, environment))
        return msgspec.structs.replace(instance, settings=settings)

    def anew(process: Process) -> Process:
        files = Environments(Path(topology.folder), topology.taken | (process.taken or {}))
        environment = files.environment(process.env) if not is_inline(topology) else process.environment
        instances = tuple(with_secrets(each, files, environment) for each in process.instances)
        taken = {name: value for name, value in files.taken.items() if topology.taken.get(name) != value}
        return msgspec.structs.replace(
            process, instances=instances, environment=environment, taken=taken or msgspec.UNSET
        )

    try:
        return tuple(new for process in chosen if (new := anew(process)) != process)
    except UserError as problem:
        raise UserError(f"nothing was done: {problem}") from None


def warn_of_shared(topology: Topology, changed: Collection[Process], say: Say) -> None:
    """Warn of each process that keeps its old environment, because not all of its nodes restart."""
    known = topology.processes_by_name()
    for process in (each for each in changed if each.environment != known[each.name].environment):
        names = known[process.name].instance_names
        if len(names) > len(process.instances):
            say(
                f"process {process.name} keeps its old environment, since other nodes keep running in it; to apply "
                f"the changed env_file, run: {command_name()} restart {' '.join(names)}"
            )


def warn_of_launcher(home: Home, lock: LockFile, topology: Topology, say: Say) -> None:
    """Warn of variables that this command has and the launcher lacks: nodes get the environment of the launcher."""
    try:
        theirs = msgspec.json.decode((home.run_folder(lock.run) / MARKS_FILE).read_bytes(), type=dict[str, int])
    except FileNotFoundError:  # the launcher has just started
        return
    named = {name for process in topology.processes for name in process.environment} | topology.taken.keys()
    differing = [name for name, mark in sorted(marks_of_environment().items()) if theirs.get(name) != mark]
    if missed := [name for name in differing if name not in named and not _OF_A_SESSION.fullmatch(name)]:
        say(
            f"nodes keep the environment with which {topology.name} was launched, so they do not get your "
            f"{first_few(missed, NAMES_MAX)}; use env or env_file in the topology, or stop the topology and start it "
            "again"
        )
