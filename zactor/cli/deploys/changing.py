"""`up` on a running topology: chooses between the change of the file alone, and the deploy of a whole release."""

from __future__ import annotations

from pathlib import Path

from zactor.cli.common import say, shown
from zactor.cli.deploys.plain import change_running, show_changes
from zactor.cli.deploys.returning import misplaced_drop
from zactor.cli.deploys.starting import UpFlags
from zactor.cli.deploys.wanted import WantedRelease
from zactor.cli.environment import check_launcher, warn_of_launcher
from zactor.home.folders import Home, LockFile, file_of
from zactor.launchers.releases.store import ReleaseStore


def change(wanted: WantedRelease, home: Home, lock: LockFile, timeout_s: float, flags: UpFlags) -> int:
    """Change a running topology, or show how, and return the exit code."""
    topology = wanted.topology
    check_launcher(home, lock, topology)
    if not flags.is_dry:
        if lock.file != file_of(topology) and wanted.present is not None:
            say(f"{topology.name} was launched from {shown(Path(lock.file))}; it is changed to what {flags.file} says")
        warn_of_launcher(home, lock, topology)
    if not (flags.is_whole or wanted.is_kept):
        if flags.dropped:
            raise misplaced_drop(ReleaseStore(home, say))
        plain = show_changes if flags.is_dry else change_running
        return plain(wanted, home, lock, timeout_s, consent=flags.consent, may_erase=flags.yes)
    from zactor.cli.deploys.deploying import Deploy
    from zactor.cli.deploys.releasing import ReleaseCommand

    command = ReleaseCommand(home, lock, wanted.command, timeout_s)
    return Deploy(command, wanted, flags.consent, flags.dropped, may_erase=flags.yes).run(is_dry=flags.is_dry)
