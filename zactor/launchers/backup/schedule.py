"""The saves that `export` schedules: their times, also for Kubernetes, and the timer and the service of systemd."""

from __future__ import annotations

import os
import shlex
import sys
from pathlib import Path

import msgspec

from zactor.errors import UserError
from zactor.launchers import systemd
from zactor.launchers.backup.places import local_path
from zactor.topology.model import Topology
from zactor.units import parse_duration
from zactor.values.secrets.urls import is_misspelled_url, is_url, masked

DAILY_HOUR = 3
"""The hour of a daily save, when most services are quiet."""

_MINUTE_NS = 60 * 10**9
_DAY_MINUTES = 24 * 60

CREDENTIALS = ("AWS_", "AZURE_STORAGE_", "FSSPEC_", "GOOGLE_APPLICATION_CREDENTIALS")
"""The beginnings of the variables by which the file systems of fsspec get their endpoints and keys."""

SAVE_S_MAX = 12 * 3600
"""Seconds after which systemd ends a save. A target that hangs would otherwise prevent all later saves."""

ATTEMPTS = 5
PAUSE_S_MAX = 300
"""A save that fails is begun so often, with at most this pause. The bound is needed, since a failed save may stay."""

ATTEMPTS_S_MAX = 2 * 3600
"""Seconds within which systemd counts the attempts. Once they are used up, it refuses the timer, too, for that long."""

_SURROUNDINGS = ("WorkingDirectory=", "Environment=", "EnvironmentFile=")
"""The lines of the topology's unit that a save needs, to reach the same hosts in the same way."""


class SaveSchedule(msgspec.Struct, frozen=True):
    """A save every so many `minutes`, into the folder at `url`. The minutes divide an hour, or the hours a day."""

    url: str
    minutes: int

    @property
    def cron(self) -> str:
        """The times as a line of cron."""
        if self.minutes < 60:
            return f"*/{self.minutes} * * * *"
        return f"0 {DAILY_HOUR if self.minutes == _DAY_MINUTES else f'*/{self.minutes // 60}'} * * *"

    @property
    def calendar(self) -> str:
        """The times as systemd's `OnCalendar` takes them (systemd.time(7))."""
        if self.minutes < 60:
            return f"*-*-* *:00/{self.minutes}:00"
        return f"*-*-* {f'{DAILY_HOUR:02}' if self.minutes == _DAY_MINUTES else f'00/{self.minutes // 60}'}:00:00"


def schedule_of(target: str | None, every: str) -> SaveSchedule | None:
    """Return the schedule of `--save-to` and `--save-every`, or None without a target. Raises `UserError`."""
    if target is None:
        return None
    if target in ("", "-") or is_misspelled_url(target) or not target.isprintable():
        raise UserError(f"--save-to: expected a folder, or a URL such as s3://backups/shop/, found {target!r}")
    if masked(target) != target:
        fix = "pass the secret in an environment variable, such as AWS_SECRET_ACCESS_KEY or FSSPEC_SFTP_PASSWORD"
        raise UserError(
            f"--save-to: {masked(target)} contains a secret, which others could read in the exported files; {fix}"
        )
    minutes, rest_ns = divmod(parse_duration(every), _MINUTE_NS)
    is_regular = minutes > 0 and (60 % minutes == 0 or (minutes % 60 == 0 and _DAY_MINUTES % minutes == 0))
    if rest_ns or not is_regular:
        raise UserError(
            f"--save-every: expected an interval that divides an hour or a day, such as 15m, 6h or 1d; found {every!r}"
        )
    path = local_path(target) if is_url(target) else target
    url = target if path is None else f"file://{os.path.abspath(path)}"  # a unit has another working folder
    return SaveSchedule(url.removesuffix("/") + "/", minutes)


class SaveUnits(systemd.SystemdService):
    """The timer and the service that save a topology whose state is below `folder`, as the user of its own unit.

    `variables` are the credentials of this environment, for a URL.
    """

    def __init__(self, topology: Topology, folder: Path, user: str, schedule: SaveSchedule) -> None:
        super().__init__(topology, folder, user, {})
        self._schedule = schedule
        self._local = local_path(schedule.url)
        stem = f"zactor-{topology.name}.save"  # no topology has a dot in its name
        self.timer = f"{stem}.timer"
        self.service = f"{stem}.service"
        self.environment = f"{stem}.env"
        found = {name: value for name, value in os.environ.items() if name.startswith(CREDENTIALS)}
        self.variables = dict(sorted(found.items())) if self._local is None else {}

    def steps(self) -> list[str]:
        """Return the commands that start the timer, after those that start the topology's unit."""
        user = self._user
        made = (
            [shlex.join(["install", "-d", "-m", "700", "-o", user, str(self._local)])] if user and self._local else []
        )
        return [*made, f"systemctl{'' if user else ' --user'} enable --now {self.timer}"]

    def files(self, folder: Path, of_topology: str) -> dict[str, str]:
        """Return the text of each file for `folder`. `of_topology` is the text of the topology's own unit."""
        texts = {self.timer: self._timer(), self.service: self._service(folder / self.environment, of_topology)}
        return texts | ({self.environment: self.environment_file()} if self.variables else {})

    def _timer(self) -> str:
        lines = [
            "# Written by `zactor export systemd`.",
            "[Unit]",
            f"Description=The schedule of the backups of {self._topology.name}",
            "\n[Timer]",
            f"OnCalendar={self._schedule.calendar}",
            "# A backup that was missed while the computer was off runs after the next boot.",
            "Persistent=true",
            "\n[Install]",
            "WantedBy=timers.target",
        ]
        return "\n".join(lines) + "\n"

    def _service(self, credentials: Path, of_topology: str) -> str:
        written = [*self._written(), *([] if self._local is None else [str(self._local)])]
        of_system = [f"User={self._user}", systemd.OF_THE_SYSTEM]
        of_system += [f"ReadWritePaths={systemd._quoted('-' + each)}" for each in written]
        save = [sys.executable, "-P", "-m", "zactor.cli.main", "save", self._schedule.url]
        save += ["-t", self._topology.name, f"--dir={self._folder}"]  # one file may make several topologies
        needs_network = self._local is None or bool(self._topology.hosts)
        period_s = 60 * self._schedule.minutes
        lines = [
            "# Written by `zactor export systemd`.",
            "[Unit]",
            f"Description=A backup of the topology {self._topology.name} of zactor",
            "# A stopped topology cannot start while it is being backed up.",
            f"After={systemd.name_of(self._topology)}",
            # The manager of a user does not know this target.
            *(["Wants=network-online.target", "After=network-online.target"] if self._user and needs_network else []),
            f"StartLimitIntervalSec={min(ATTEMPTS_S_MAX, period_s // 2)}",
            f"StartLimitBurst={ATTEMPTS}",
            "\n[Service]",
            "Type=oneshot",
            *(line for line in of_topology.splitlines() if line.startswith(_SURROUNDINGS)),
            f"EnvironmentFile=-{systemd._pattern(str(credentials))}",
            f"ExecStart={systemd._command(save)}",
            f"TimeoutStartSec={SAVE_S_MAX}",
            "# At a boot, the network or the target may come later.",
            "Restart=on-failure",
            f"RestartSec={min(PAUSE_S_MAX, period_s // (2 * ATTEMPTS + 2))}",
            "# SIGINT lets a backup remove what it has begun.",
            "KillSignal=SIGINT",
            f"\n{systemd.HARDENING}",
            *(of_system if self._user else []),
        ]
        return "\n".join(lines) + "\n"
