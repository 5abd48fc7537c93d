"""The reasons why shards do not answer, as callers and operators read them.

Callers ask for these reasons often, and `ps` each second. So the texts are made when the census changes, and kept.
"""

from __future__ import annotations

from collections.abc import Mapping

from . import verdicts
from .census import Census
from .interfaces import CopyHost


class ShardTroubles:
    """The troubles that one process knows of. `for_callers` gets a text for each shard that does not answer."""

    def __init__(self, census: Census, for_callers: dict[int, str]) -> None:
        self._census = census
        self._for_callers = for_callers
        self._delays: dict[int, str] = {}  # by shard: the work that keeps the leader busy
        self._warnings: dict[str, str] | None = {"state_outdated": "it reads its copies"}

    def note_delay(self, shard: int, because: str) -> None:
        """Note the work that keeps the leader of a shard busy; "" when the work is over."""
        if self._delays.get(shard, "") != because:
            self._delays[shard] = because
            self.renew()

    def renew(self) -> None:
        """Make the texts again, after a change of the census."""
        census = self._census
        self._for_callers.clear()
        closed = "" if census.reports[census.me].is_open else verdicts.why_closed(census)
        for shard in range(census.shards):
            # The only process of a node is ready when each shard serves, or has a trouble that lasts.
            is_told = len(census.names) > 1 or verdicts.is_stopped(census, shard)
            lack = (closed or verdicts.trouble_of(census, shard)) if is_told else ""
            text = self._delays.get(shard) or lack or verdicts.disk_trouble(census, shard)
            if text:
                self._for_callers[shard] = text
        self._warnings = None

    def warnings(self, copies: Mapping[int, CopyHost]) -> dict[str, str]:
        """Return the early warnings of the process with these copies."""
        if self._warnings is None:
            wary = [shard for shard, copy in copies.items() if copy.candidacy.is_wary]
            self._warnings = verdicts.warnings_of(self._census, wary)
        found = dict(self._warnings)
        for shard, copy in copies.items():
            if copy.condition.damage:
                found.setdefault("state_damaged", f"shard {shard}: {copy.condition.damage}")
            if copy.has_group and copy.condition.oversize:
                found.setdefault("shard_too_large", copy.condition.oversize)
        return found
