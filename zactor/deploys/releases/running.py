"""The launcher's part in releases: it gives each process its kept code, and notes what has started."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass

from zactor.deploys.code.kept_code import DamagedCode, KeptCode
from zactor.deploys.code.loaded_code import checksum_of
from zactor.deploys.releases.gathering import PresentCode
from zactor.deploys.releases.kept_topology import without_secrets
from zactor.deploys.releases.store import DONE, FAILED, Release, ReleaseStore
from zactor.errors import UserError
from zactor.live.assignment import CodePlace
from zactor.live.home.folders import Home, Late, file_of
from zactor.topology.model import Process, Topology, keeps_code
from zactor.topology.placement import is_inline


class RunningCode:
    """The kept code of a run. The launcher has a copy in memory, from which it repairs a damaged file."""

    def __init__(self, home: Home, warn: Callable[[str], None]) -> None:
        self._store = ReleaseStore(home, warn)
        self._warn = warn
        self._known: dict[str, KeptCode] = {}
        self._accepted: Topology | None = None
        self._failed: set[str] = set()  # the processes whose last start by a command has failed

    def place_for(self, process: Process) -> CodePlace:
        """Return where the kept code of a process is. The process itself refuses a file that stays damaged."""
        if not process.code:
            return CodePlace()
        with contextlib.suppress(DamagedCode, OSError):
            if process.code in self._known:
                self._store.keep(self._known[process.code])
            elif (code := self._store.code_of(process)) is not None:
                self._known[process.code] = code
        return CodePlace(process.code, str(self._store.code_file(process.code)))

    def accept(self, topology: Topology, started: Collection[str] = (), failed: Collection[str] = ()) -> None:
        """Note the topology for `up --accepted`. A process whose start has `failed` is noted as it was before."""
        self._failed = self._failed.difference(started).union(failed)
        if is_inline(topology):
            self._end_consents(topology)
        if not keeps_code(topology):
            return
        used = {process.code for process in topology.processes}
        self._known = {name: code for name, code in self._known.items() if name in used}
        kept = self._without_failures(without_secrets(topology))
        if kept is not None and kept != self._accepted:
            try:
                self._store.accept(kept)
            except OSError as problem:
                self._warn(
                    "could not save which release (version of the topology) is running, so `up --accepted` would "
                    f"start an older release: {problem}"
                )
            else:
                self._accepted = kept

    def _end_consents(self, inline: Topology) -> None:
        """An inline run makes no release, but its code stores values all the same."""
        try:
            self._store.end_consents(inline)
        except OSError as problem:
            self._warn(
                "could not revoke the permission that an earlier `--drop-field` gave to delete a stored field "
                f"({problem}). A later start may therefore delete that field again without asking"
            )

    def _without_failures(self, topology: Topology) -> Topology | None:
        """Return the topology with the failed processes as they were accepted. None if any had other nodes then."""
        before = {} if self._accepted is None else self._accepted.processes_by_name()
        processes = []
        for process in topology.processes:
            old = before.get(process.name) if process.name in self._failed else process
            if old is None or old.instance_names != process.instance_names:
                return None
            processes.append(old)
        return topology.with_processes(processes)


@dataclass(frozen=True)
class LaunchRelease:
    """The release with which a launcher starts. `restores` is the release to which a launch goes back.

    Without `is_new`, the launch only continues what was accepted before. Without `reads_file`, the topology is a kept
    one. `unkept` and `discarded` are as in `Release`.
    """

    present: PresentCode
    command: str
    restores: Release | None = None
    is_new: bool = True
    reads_file: bool = True
    unkept: Collection[str] = ()
    discarded: Collection[str] = ()

    def keep(self, home: Home, warn: Callable[[str], None]) -> None:
        """Write the code. Raises `UserError`."""
        if self.present.warning:
            warn(self.present.warning)
        if self.present.code is not None:
            with writing(home):
                ReleaseStore(home, warn).keep(self.present.code)

    @contextlib.contextmanager
    def starting(self, home: Home, topology: Topology, warn: Callable[[str], None]) -> Iterator[dict[str, str]]:
        """Note the release, and the outcome of the block that starts it. Raises `UserError`.

        The block fails by an exception, or by adding nodes and reasons to what it gets.
        """
        failures: dict[str, str] = {}
        if not self.is_new or not keeps_code(topology):
            yield failures
            return
        store = ReleaseStore(home, warn)
        with contextlib.ExitStack() as stack:
            with writing(home):
                with contextlib.suppress(Late):  # a command of the run before, which is about to fail
                    stack.enter_context(store.locked(self.command, 0))
                release = store.begin(
                    topology,
                    self.command,
                    topology.nodes,
                    restores=self.restores,
                    is_whole=self.reads_file,
                    file_checksum=checksum_of_file(topology) if self.reads_file else None,
                    lacks_code=bool(self.present.warning),
                    unkept=self.unkept,
                    discarded=self.discarded,
                )
            try:
                yield failures
            except BaseException as problem:
                store.end(release, FAILED, str(problem).partition("\n")[0] or "it was stopped before it was ready")
                raise
            because = next((f"{name}: {text}" for name, text in failures.items()), "")
            store.end(release, FAILED if because else DONE, because)


def checksum_of_file(topology: Topology) -> int | None:
    """Return the checksum of a topology's file; None without a file, and for one that is kept as code."""
    return None if topology.file.endswith(".py") else checksum_of(file_of(topology))


@contextlib.contextmanager
def writing(home: Home) -> Iterator[None]:
    """Turn a failure to write a release into a `UserError`."""
    try:
        yield
    except OSError as problem:
        raise UserError(
            f"nothing was changed: the new release cannot be saved in {home.folder}: {problem.strerror}"
        ) from None
