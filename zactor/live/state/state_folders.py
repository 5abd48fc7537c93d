"""The state folders of one process. A node starts only with its own, latest state, or without any state."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

from zactor.errors import UserError
from zactor.live.assignment import Assignment, ProcessReport
from zactor.live.state.stamps import Stamped, Stamps
from zactor.live.state.statenote import check_note, inherit, prepare_folder, read_note
from zactor.storage.atomic import make_folders
from zactor.storage.durable_states import homes_in
from zactor.storage.statefolder import DURABLE, durable_folder
from zactor.topology.model import Instance
from zactor.topology.statekinds import misfit, state_kind


class StateFolders:
    """Checks a node's state folder before the node starts, and creates the folder at its first use.

    `instances` are the nodes of the process. `on_new_folder(node)` is called when a node gets its first folder.
    Raises `UserError` if the folder of the durable actors belongs to another topology.
    """

    def __init__(
        self,
        assignment: Assignment,
        instances: Mapping[str, Instance],
        report: Callable[[ProcessReport], None],
        on_new_folder: Callable[[str], None],
    ) -> None:
        self.root = Path(assignment.state)
        self.keeping: set[str] = set()  # the nodes that have a state folder
        self._cluster = assignment.cluster
        self._journals = durable_folder(assignment.process)
        self._instances = instances
        self._report = report
        self._on_new_folder = on_new_folder
        self._loop = asyncio.get_running_loop()
        self._thread = threading.get_ident()
        check_note(self.root / self._journals, self._journals, DURABLE, self._cluster)
        self.stamps = Stamps(self.root, assignment.process, self._cluster, assignment.expected, self._report_stamp)

    def admit(self, instance: Instance, *, inherits: bool) -> None:
        """Check the owner and the stamp of a node's state. Raises `UserError`, such as `StateMissing`, and OSError.

        With `inherits`, a first replica takes over the state that its node had without replicas.
        """
        kind = state_kind(instance)
        if inherits or instance.sharding:
            inherit(self.root, instance.name, kind, self._cluster)
        folder = self.root / instance.name
        check_note(folder, instance.name, kind, self._cluster)
        self.stamps.admit(instance)
        if folder.exists() or instance.durable:
            self.keeping.add(instance.name)

    def prepare(self, folder: str, path: Path) -> None:
        """Create and stamp a folder before its first use. Any thread may call this."""
        if folder in self._instances:
            prepare_folder(path, folder, state_kind(self._instances[folder]), self._cluster)
        elif folder == self._journals:
            prepare_folder(path, folder, DURABLE, self._cluster)
        else:  # the folder of an actor that a node has spawned
            make_folders(path)
        self.stamps.hold(folder)
        with contextlib.suppress(RuntimeError):  # the loop is closed: the process ends
            self._loop.call_soon_threadsafe(self._note_owner, folder)

    def _note_owner(self, folder: str) -> None:
        node = next((name for name in self._instances if f"{folder}/".startswith(f"{name}/")), None)
        if node is not None and node not in self.keeping:
            self.keeping.add(node)
            self._on_new_folder(node)

    def _report_stamp(self, stamped: Stamped) -> None:
        """Report a stamp to the launcher. Any thread may call this."""
        if threading.get_ident() == self._thread:
            self._report(ProcessReport("stamp", stamped=stamped))
            return
        with contextlib.suppress(RuntimeError):  # the loop is closed: the process ends
            self._loop.call_soon_threadsafe(self._report_stamp, stamped)


def check_sharding(state: Path, instance: Instance) -> None:
    """Raise `UserError` if a node would start empty beside its state, or with files that it cannot use.

    `up` refuses such a change before anything stops. This check is for processes that were started in another way.
    """
    if not (instance.sharding or instance.durable):
        return
    for stored in _stored_kinds(state, instance):
        if because := misfit(instance.node, stored, instance):
            raise UserError(
                f"{because}. To discard the stored state instead, run: zactor up --discard-state {instance.node}"
            )


def _stored_kinds(state: Path, instance: Instance) -> Iterator[str]:
    names = [instance.name]
    if instance.name in (instance.node, f"{instance.node}/0"):
        names = [instance.node, f"{instance.node}/0"]
    for name in names:
        if (note := read_note(state / name)) is not None and (name == instance.name or note.kind[:1] == "@"):
            yield note.kind
    if instance.sharding:
        homes = homes_in(state)
        yield from (DURABLE for name in names if name in homes)
