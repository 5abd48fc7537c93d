"""The schedule of saves that `export` writes: for a timer of systemd, and for a CronJob of Kubernetes. Pure."""

from __future__ import annotations

import os

import msgspec

from zactor.errors import UserError
from zactor.launchers.backup.places import local_path
from zactor.units import parse_duration
from zactor.values.urls import is_misspelled_url, is_url, masked

DAILY_HOUR = 3
"""The hour of a daily save, when most services are quiet."""

_MINUTE_NS = 60 * 10**9
_DAY_MINUTES = 24 * 60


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
        fix = "give it by variables, such as AWS_SECRET_ACCESS_KEY or FSSPEC_SFTP_PASSWORD"
        raise UserError(f"--save-to: {masked(target)} has a secret, which others could read in the export; {fix}")
    minutes, rest_ns = divmod(parse_duration(every), _MINUTE_NS)
    is_regular = minutes > 0 and (60 % minutes == 0 or (minutes % 60 == 0 and _DAY_MINUTES % minutes == 0))
    if rest_ns or not is_regular:
        raise UserError(f"--save-every: expected a part of an hour or a day, such as 15m, 6h or 1d; found {every!r}")
    path = local_path(target) if is_url(target) else target
    url = target if path is None else f"file://{os.path.abspath(path)}"  # a unit has another working folder
    return SaveSchedule(url.removesuffix("/") + "/", minutes)
