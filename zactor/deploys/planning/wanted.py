"""The release that `up` is to run: made of the user's files, or taken from the kept releases."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Collection, Iterator, Sequence

import msgspec

from zactor.deploys.code import kept_code
from zactor.deploys.code.kept_code import DamagedCode, KeptCode
from zactor.deploys.releases.dropped import with_consents, with_dropped_of, without_consents, without_revived
from zactor.deploys.releases.gathering import PresentCode, present_code
from zactor.deploys.releases.kept_topology import with_secrets
from zactor.deploys.releases.renames import renamed_again, renamed_back
from zactor.deploys.releases.store import Release, ReleaseStore, release_before
from zactor.deploys.rollout.changes import listing
from zactor.errors import Refused, UserError
from zactor.launchers.state.memory import StateMemory, read_memory
from zactor.live.home.folders import Home, command_name
from zactor.topology.model import Topology
from zactor.topology.resizes import placed
from zactor.values.texts.text import Say

_STATE_FLAGS = re.compile(r"( --(discard|adopt)-state \S+)+")


class WantedRelease(msgspec.Struct):
    """A topology whose processes name their code, with that code by id. A return has the release that it `restores`.

    `present` is None unless the release is made of the user's files. `discarded` has the values of `--discard-state`.
    """

    topology: Topology
    codes: dict[str, KeptCode] = {}
    present: PresentCode | None = None
    restores: Release | None = None
    file_checksum: int | None = None
    is_kept: bool = False
    discarded: tuple[str, ...] = ()

    @property
    def command(self) -> str:
        """The words of the command that deploys this release as a whole."""
        if self.restores is not None:
            return "up --back"
        return "up --accepted" if self.is_kept else "up --code"

    def by_code(self, names: Collection[str] | None = None) -> Iterator[Topology]:
        """Yield the topology cut down to the processes of each code, while that code is in view.

        With `names`, only the processes that have any of these instances count. Of the user's files there is one code.
        """
        topology = self.topology
        chosen = topology.processes if names is None else topology.processes_with(names)
        if self.present is not None:
            with kept_code.viewing(self.present.code):
                yield from [topology] if chosen else ()
            return
        for code in dict.fromkeys(each.code or "" for each in chosen):
            with kept_code.viewing(self.codes.get(code)):
                yield topology.with_processes(each for each in topology.processes if (each.code or "") == code)

    def take_over_from(self, home: Home, before: Topology | None, say: Say, *, is_running: bool) -> None:
        """Add what belongs to the state that the topology `before` leaves: its names and its consents."""
        store = ReleaseStore(home, say)
        if not self.is_kept and before is not None and self.topology.nodes.keys() - before.nodes.keys():
            known = known_instances(home, before if is_running else None)
            self.topology = renamed_again(self.topology, before, store.releases(), known, say)
        self.topology = with_dropped_of(before, with_consents(self.topology, store.consents()))

    def end_consents(self) -> None:
        """End the consent to drop a field wherever this release's code has the field. Raises `UserError`."""
        processes = self.topology.processes_by_name()
        for part in self.by_code():
            # Of a process whose code is not in view, nothing can be said.
            own = [each.name for each in part.processes if not each.code or each.code in self.codes or not self.codes]
            processes |= without_revived(part, own).processes_by_name()
        self.topology = self.topology.with_processes(processes.values())

    @contextlib.contextmanager
    def advising(self) -> Iterator[None]:
        """Add `--back` or `--accepted` to the commands in a refusal, which would otherwise load the user's files."""
        try:
            yield
        except UserError as problem:
            if self.is_kept and _STATE_FLAGS.search(str(problem)):
                problem.args = (_STATE_FLAGS.sub(rf"{self.command.removeprefix('up')}\g<0>", str(problem)),)
            raise

    def check_unchanged(self) -> None:
        """Raise `Refused` if the user's files are no longer those of this release: git may be halfway through."""
        before = self.present
        if before is None or before.code is None or (now := present_code(self.topology)).id == before.id:
            return
        changed = sorted(before.code.files)
        if now.code is not None:
            paths = sorted({*changed, *now.code.files})
            changed = [each for each in paths if now.code.content_of(each) != before.code.content_of(each)]
        names = listing([os.path.basename(each) for each in changed]) or "a file"
        raise Refused(f"nothing was changed: somebody edited {names} while zactor was checking the new code; try again")


def of_store(home: Home, overrides: Sequence[str], say: Say, *, goes_back: bool) -> WantedRelease | None:
    """Return the release before, or else the accepted one, with today's secrets. None if nothing was accepted yet.

    Raises `UserError`.
    """
    store = ReleaseStore(home, say)
    restores = _release_before(home, store) if goes_back else None
    kept = store.accepted() if restores is None else restores.topology
    if kept is None:
        say(f"{home.name} has no accepted release yet, so your present files are loaded")
        return None
    codes = {}
    for process in {each.code: each for each in kept.processes}.values():
        try:
            if (code := store.code_of(process)) is not None:
                codes[code.id] = code
        except DamagedCode as problem:
            hint = f"To deploy your current files instead, run: {command_name()} up --code"
            raise Refused(f"nothing was changed: {problem}. {hint}") from None
    running = None if (lock := home.running()) is None else home.topology_of(lock)
    if restores is not None:
        if not codes and restores.lacks_code:
            too_large = f"the project was too large to store when release {restores.number} was deployed"
            raise Refused(f"nothing was changed: {too_large}, so zactor has no copy of that release's code to restore")
        _check_only_secrets(kept, overrides)
        later = [each for each in store.releases() if each.number > restores.number]
        # A consent of that time may have ended since. Those that still hold come with the state.
        kept = renamed_back(without_consents(kept), later, known_instances(home, running))
    try:
        return WantedRelease(with_secrets(kept, running, overrides), codes, restores=restores, is_kept=True)
    except UserError as problem:
        raise UserError(f"nothing was changed: {problem}") from None


def _check_only_secrets(kept: Topology, overrides: Sequence[str]) -> None:
    """Raise `UserError` for a `--set` of a return that would change a kept setting. One without a dot is a variable."""
    for override in overrides:
        target = override.partition("=")[0]
        node, dot, setting = target.partition(".")
        left_out = kept.nodes[node].written_secrets if node in kept.nodes else ()
        if dot and setting.partition(".")[0] not in {steps[0] for steps in left_out or ()}:
            text = (
                "--back restores the settings that were stored with the earlier release. You can use --set only to "
                f"supply a secret whose value was not stored, and {target} is not such a secret"
            )
            raise UserError(f"nothing was changed: {text}")


def known_instances(home: Home, running: Topology | None) -> set[str]:
    """Return the instances that run, or have a state. Raises `UserError` if the memory of state cannot be read."""
    records = (read_memory(home) or StateMemory()).records
    return {*records, *(() if running is None else placed(running))}


def _release_before(home: Home, store: ReleaseStore) -> Release:
    releases = store.releases()
    number = release_before(releases)
    found = next((each for each in releases if each.number == number), None)
    if found is None:
        what = f"release {number} is no longer stored" if number else f"{home.name} has no release before this one"
        raise Refused(
            f"nothing was changed: {what}. To list the stored releases, run: {command_name()} runs --releases"
        )
    return found
