"""The frame of each command that changes a running topology: one at a time, and with a record of how it has ended."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterator

from zactor.deploys.planning.wanted import WantedRelease
from zactor.deploys.releases.kept_topology import changed_secrets
from zactor.deploys.releases.running import writing
from zactor.deploys.releases.store import DONE, FAILED, HALFWAY, HOST_AWAY, Release, ReleaseStore, way_on
from zactor.deploys.rollout.halts import Halts
from zactor.errors import UserError
from zactor.launchers.control import UseCode, ask_launcher
from zactor.launchers.process_state import RequestOutcome
from zactor.live.home.folders import Home, LockFile
from zactor.live.interpreter.time_limit import if_late
from zactor.topology.model import Topology, keeps_code
from zactor.values.texts.text import Say


class ReleaseCommand:
    """A command that may make a release of a running topology. `words` name it for people, as in `up --code`."""

    def __init__(self, home: Home, lock: LockFile, words: str, timeout_s: float, say: Say) -> None:
        self.home = home
        self.lock = lock
        self.timeout_s = timeout_s
        self.store = ReleaseStore(home, say)
        self.release: Release | None = None
        self.words = words
        self.say = say

    @property
    def halts(self) -> Halts:
        """The failures that have halted changes of the running topology."""
        return Halts(self.home.run_folder(self.lock.run))

    def running(self) -> Topology | None:
        """Return the topology as it runs now, or None if the launcher has only just started."""
        return self.home.topology_of(self.lock)

    @property
    def has_releases(self) -> bool:
        """Whether the launcher keeps code. It does not inline, or in pods."""
        running = self.running()
        return running is not None and keeps_code(running) and not self.lock.is_hand

    @contextlib.contextmanager
    def alone(self, *, is_dry: bool = False) -> Iterator[None]:
        """Wait until other commands, and the launcher's work for them, have ended. Hold them off during the block."""
        if self.running() is None:
            self._wait_for_launcher()
        with contextlib.ExitStack() as stack:
            if self.has_releases and not is_dry:
                if_late(f"nothing was changed, since another command is still changing {self.home.name}")
                with writing(self.home):
                    stack.enter_context(self.store.locked(f"zactor {self.words}", self.timeout_s))
                if (latest := self.store.latest()) is not None and latest.outcome == HALFWAY:
                    self._wait_for_launcher()
                if_late("nothing was changed, since the checks took too long; give a longer --timeout")
            yield

    @contextlib.contextmanager
    def recorded(
        self, wanted: WantedRelease, nodes: Collection[str], *, is_whole: bool, lacks_host: bool = False
    ) -> Iterator[RequestOutcome]:
        """Keep a release, and note how the block ends. The block adds its failures to the outcome that it gets.

        `is_whole` says that all nodes get the release's code. With `lacks_host`, an absent host keeps its old code.
        """
        outcome = RequestOutcome()
        if not self.has_releases:
            yield outcome
            return
        before = self.running()
        if wanted.present is not None and wanted.present.warning:
            self.say(wanted.present.warning)
        with writing(self.home):
            for code in wanted.codes.values():
                self.store.keep(code)
            self.release = self.store.begin(
                wanted.topology,
                self.words,
                nodes,
                restores=wanted.restores,
                is_whole=is_whole,
                file_checksum=wanted.file_checksum,
                lacks_code=wanted.present is not None and bool(wanted.present.warning),
                unkept=changed_secrets(before, wanted.topology),
                discarded=wanted.discarded,
            )
        try:
            yield outcome
        except UserError as problem:
            if self.running() == before:
                self.store.withdraw(self.release)
                raise
            self._end(str(problem).partition("\n")[0])
            raise
        except BaseException:  # the launcher may still finish its step, so the outcome is left open
            if self.release is not None:
                self.say(f"release {self.release.number} has stopped halfway; {way_on(self.release)}")
            raise
        failures = (f"{name}: {outcome.failed[name]}" for name in outcome.not_done())
        self._end(next(failures, "").partition("\n")[0], HOST_AWAY if lacks_host else "")

    def use_code(self, codes: dict[str, str]) -> None:
        """Give processes that go on other code for their later imports."""
        if codes:
            ask_launcher(self.home, UseCode(codes, self.timeout_s))

    def _end(self, failure: str, remark: str = "") -> None:
        self.store.end(self.release, FAILED if failure else DONE, failure or remark)

    def _wait_for_launcher(self) -> None:
        ask_launcher(self.home, UseCode({}, self.timeout_s))


def warn_after_return(store: ReleaseStore, wanted: WantedRelease, say: Say) -> None:
    """Warn if a command is about to load the user's files, from which an operator has gone back."""
    latest = store.latest()
    if latest is None or not latest.has_returned or wanted.present is None:
        return
    has_other_code = any(each.code != wanted.present.id for each in latest.topology.processes)
    if has_other_code or wanted.file_checksum not in (None, latest.file_checksum):
        say(f"{latest.topology.name} was rolled back to an earlier release, but this loads your present files")
