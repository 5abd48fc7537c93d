"""Finds and imports the user's code for a replay, and restores the code's environment variables and event loop.

A replay runs today's code: the files beside the topology's file or its `.zactor`, even if the project was moved.
With `--recorded-code` it runs the kept code that each recording names.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import sys
import tempfile
from pathlib import Path
from typing import Self

import msgspec

from zactor.actor import Actor
from zactor.deploys.code import kept_code, kept_imports
from zactor.deploys.code.kept_code import KeptCode
from zactor.deploys.releases.store import ReleaseStore
from zactor.errors import UserError
from zactor.live.home.folders import FILE_SUFFIXES, Home
from zactor.logs import capture
from zactor.logs.capture.listeners import InTurns
from zactor.recording.file import HEAD_ABOUT, HEAD_PROCESS, Recording
from zactor.supervision import Supervision
from zactor.topology.model import Instance, Topology, file_and_class
from zactor.topology.plugins import main_file, registry
from zactor.topology.plugins.apart import import_as_launched, quietly
from zactor.values.storing import droppable_fields
from zactor.values.storing.main_names import MAIN
from zactor.values.texts.text import Say


def instances_of(recording: Recording) -> list[Instance]:
    """Return the instances, such as `store/0`, that the head of a recording lists."""
    return msgspec.convert(recording.head[HEAD_ABOUT]["instances"], list[Instance])


def _script_with(name: str, folders: list[Path]) -> Path:
    """Return the one Python file that defines a class, in the first folder that has any. Raises `UserError`."""
    definition = re.compile(rf"^class {re.escape(name)}\b".encode(), re.MULTILINE)
    for folder in folders:
        scripts = filter(Path.is_file, sorted(folder.glob("*.py")))
        files = [each for each in scripts if definition.search(each.read_bytes())]
        if len(files) == 1:
            return files[0]
        if files:
            raise UserError(
                f"{' and '.join(map(str, files))} each define a class {name}; choose the script with -t FILE"
            )
    raise UserError(
        f"cannot import the actor's class for the replay: {name} was defined in a script or a notebook; name a Python "
        "file that has this class with -t FILE"
    )


class Project:
    """A context in which the code of a recorded run can be imported. `topology` is the value of `-t`."""

    def __init__(self, topology: str | None, run: Path, say: Say, *, has_recorded_code: bool = False) -> None:
        self._say = say
        self._run = run
        self._has_recorded_code = has_recorded_code
        self._has_said_other_code = False
        self._recorded: tuple[str, Path] | None = None  # the id of the last recording's code, and its folder
        self._folders: list[Path] = []  # where the project may be now, the likeliest first
        named = file_and_class(Path(os.path.abspath(topology or "")))[0]
        self._script = named if topology and named.suffix == ".py" else None
        if topology and named.suffix in FILE_SUFFIXES:
            self._folders.append(named.parent)
        self._folders += [each.parent for each in run.resolve().parents if each.name == ".zactor"][:1]
        self._stack = contextlib.ExitStack()
        self._links: dict[Path, Path] = {}
        self.kinds: set[type] = set()
        """The classes that `kind_of` has imported."""

    def __enter__(self) -> Self:
        # Clients of asyncio libraries ask for the running loop when they are made. This loop never runs their tasks.
        loop = self._stack.enter_context(contextlib.closing(asyncio.new_event_loop()))
        loop.set_exception_handler(lambda _loop, _context: None)
        self._stack.callback(asyncio._set_running_loop, asyncio._get_running_loop())
        self._stack.enter_context(capture.listening(InTurns(is_simulated=False)))
        self._stack.callback(self._use_code, None)
        self._loop = loop
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Undo what the context has set up."""
        self._stack.close()

    def kind_of(self, recording: Recording, node: str) -> tuple[type[Actor] | None, Supervision | None]:
        """Set the variables of a node's process in `os.environ`, and return the node's class and restart policy.

        For a child, import its parent's class, and return `(None, None)`.
        """
        for instance in instances_of(recording):
            if node == instance.name or node.startswith(instance.name + "/"):
                self._be_like(recording.head[HEAD_PROCESS], instance)
                droppable_fields.accepted.update(instance.dropped_fields or ())
                self._choose_code(recording, instance)
                with quietly():
                    is_of_script = instance.kind.startswith(f"{MAIN}:")
                    kind = self._of_script(instance) if is_of_script else self._find(recording, instance)
                asyncio._set_running_loop(self._loop)
                self.kinds.add(kind)
                if node == instance.name:
                    return kind, None if instance.restart is None else instance.restart.supervision()
        return None, None

    def say_other_code(self) -> None:
        """Say once if the last replay has run present files, which differ from the recorded code that is still kept."""
        if self._has_recorded_code or self._recorded is None or self._has_said_other_code:
            return
        with contextlib.suppress(UserError):
            code = self._kept(*self._recorded)
            if any(not os.path.isfile(path) or Path(path).read_bytes() != code.content_of(path) for path in code.files):
                self._say("your files differ from the code that was recorded; replay that code with --recorded-code")
                self._has_said_other_code = True

    def _choose_code(self, recording: Recording, instance: Instance) -> None:
        """Import from the code of a recording from now on, if that is wanted. Raises `UserError` if it is not kept."""
        name = recording.head[HEAD_ABOUT].get("kept_code", "")
        before = Path(instance.folder)
        folder = (*self._folders, before)[0]
        self._recorded = (name, folder) if name else None
        if not self._has_recorded_code:
            return
        if not name and registry.is_by_class(instance.kind):
            raise UserError(
                f"cannot replay with the recorded code: no code was saved for {recording.name}. zactor does not save a "
                "copy of code that ran in inline mode, in a simulation, or in a pod"
            )
        if name and (kept_code.imported is None or kept_code.imported.id != name):
            self._use_code(self._kept(name, folder))

    def _kept(self, name: str, folder: Path) -> KeptCode:
        file = ReleaseStore(Home(self._run.parent.parent, ""), self._say).code_file(name)
        if not file.exists():
            raise UserError(
                f"cannot replay with the recorded code: the saved copy of that code is no longer kept here ({file} is "
                "missing)"
            )
        return KeptCode.read_from(file, folder)

    def _use_code(self, code: KeptCode | None) -> None:
        if kept_code.imported is not None:
            kept_imports.forget_modules(kept_code.imported)
        kept_imports.use(code)

    def _find(self, recording: Recording, instance: Instance) -> type[Actor]:
        """Import the class of a node, or that of a trial's client with the nodes that share its module."""
        beside = recording.head[HEAD_ABOUT].get("beside", ())
        nodes = [msgspec.structs.replace(instance, kind=kind, folder=folder) for kind, folder in beside]
        return registry.find_beside(*self._moved(instance), map(self._moved, nodes))

    def _of_script(self, instance: Instance) -> type[Actor]:
        """Import a class that a script has run inline as `__main__:Class`, and give it the names of that time."""
        name = instance.kind.partition(":")[2]
        file = self._script or _script_with(name, [*self._folders, Path(instance.folder)])
        kind = registry.find(f"./{file.name}:{name}", file.parent)
        if kind.__module__ != MAIN:
            self._stack.enter_context(main_file.as_script(registry.module_of(file)))
        return kind

    def _be_like(self, name: str, instance: Instance) -> None:
        """Take the variables of a recorded process, and its import path unless the project has moved since."""
        try:
            topology = msgspec.json.decode((self._run / "run.json").read_bytes(), type=Topology)
        except (OSError, msgspec.MsgspecError):  # a simulation has no such file
            return
        for process in (each for each in topology.processes if each.name == name):
            os.environ.update(process.environment)
            if self._moved(instance)[1] == Path(instance.folder):
                import_as_launched(process.import_path)

    def _moved(self, instance: Instance) -> tuple[str, Path]:
        """Return the kind of a node, and the folder that has the kind's file now."""
        before = Path(instance.folder)
        file, _, name = instance.kind.rpartition(":")
        if not registry.is_file(instance.kind):
            return instance.kind, (*self._folders, before)[0]  # its settings may name files
        if Path(file).is_relative_to(before):
            file = f"./{Path(file).relative_to(before)}"
        folder = next((each for each in self._folders if kept_code.is_file(each / file)), before)
        if folder == before and not kept_code.is_file(before / file) and self._folders:
            folder = self._folders[0]  # so that the error names the expected place
        elif folder.name != before.name and ".." not in Path(file).parts and (folder / "__init__.py").is_file():
            # The project is a package, so the names of its modules and messages contain the old folder's name.
            folder = self._under_its_old_name(folder, before.name)
        return f"{file}:{name}", folder

    def _under_its_old_name(self, folder: Path, name: str) -> Path:
        if folder not in self._links:
            self._links[folder] = Path(self._stack.enter_context(tempfile.TemporaryDirectory()), name)
            self._links[folder].symlink_to(folder)
            self._stack.callback(sys.path_importer_cache.clear)
        return self._links[folder]
