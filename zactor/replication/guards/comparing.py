"""The comparison of replicas: each peer judges its own digests by those of the others. Pure.

Peers that have applied equally many commands must have equal digests. Each peer reports its last digests to the leader,
and the leader passes all reports on. The reports ride on heartbeats, so the log has no entry for them.
A peer differs unless a majority of the peers with the same code has its digest.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable

import msgspec
from msgspec.structs import replace

DIGESTS_KEPT = 8
"""The digests in a report. They are about a second apart, and reports travel twice a second."""

TIE_NS = 3 * 10**9
"""The time for which a tie waits for the report of a further peer."""


class StateDigest(msgspec.Struct, frozen=True, array_like=True):
    """The digest and the fingerprint after `applied` commands, which the entries up to `index` have brought.

    The digest of a typed machine covers only one `part` of the state.
    """

    applied: int
    index: int
    digest: int
    fingerprint: int | None = None
    part: int = 0

    @property
    def subject(self) -> tuple[int, int]:
        """Digests with the same subject must be equal."""
        return self.applied, self.part


class DigestReport(msgspec.Struct, frozen=True, array_like=True):
    """The last digests of the peer `node`, the oldest first, and the mark of the `code` that computed them.

    `definition` marks the version and the settings that the peer wants for its typed machine (`defining.py`).
    """

    node: str
    code: int
    digests: tuple[StateDigest, ...] = ()
    definition: int = 0


class Difference(msgspec.Struct, frozen=True):
    """A state differs from that of the peers `others`, since one of the entries from `first_index` to `last_index`.

    `is_tie`: the others are no majority either. `part` is that of the digest which has found the difference.
    """

    first_index: int
    last_index: int
    others: tuple[str, ...]
    is_tie: bool
    part: int = 0


class Comparison:
    """The reports that one peer knows, and its verdict on itself.

    `is_unstable`: equal states were seen to have different digests, so the digests prove nothing.
    """

    def __init__(self, node: str, code: int, definition: int = 0) -> None:
        self.own = DigestReport(node, code, (), definition)
        self.others: dict[str, DigestReport] = {}
        self.difference: Difference | None = None
        self.is_unstable = False
        self._agreed: Counter[int] = Counter()  # by part: the last index at which a majority had this peer's digest
        self._outvoted: set[str] = set()  # their other digests count for nothing, also while the majority is away
        self._judged: tuple[DigestReport, list[DigestReport]] = self.own, []  # the input of the last `judge`
        self._tied_ns: dict[tuple[int, int], int] = {}  # by subject: since when there is a tie

    def add(self, digest: StateDigest) -> None:
        """Note a digest of this peer."""
        self.own = replace(self.own, digests=(*self.own.digests, digest)[-DIGESTS_KEPT:])

    def hear(self, reports: Iterable[DigestReport]) -> None:
        """Note the reports of other peers."""
        self.others.update({report.node: report for report in reports if report.node != self.own.node})

    def give_up(self) -> None:
        """Stop comparing and reporting, since the digest is unstable."""
        self.is_unstable = True
        self.own = replace(self.own, code=0, digests=())
        self.difference = None

    def judge(self, nodes: Collection[str], now_ns: int) -> None:
        """Update `difference`. The reports of other peers than `nodes` are dropped."""
        self.others = {node: report for node, report in self.others.items() if node in nodes}
        alike = [report for report in self.others.values() if report.code == self.own.code]
        if self.difference is not None and not self.others and set(self.difference.others).isdisjoint(nodes):
            self.difference = None
        if (self.own, alike) == self._judged and not self._tied_ns:
            return  # with the same reports, only the time of a tie can change the verdict
        self._judged = self.own, alike
        tied_ns = self._tied_ns
        self._tied_ns = {}
        for own in self.own.digests:
            theirs = {report.node: each for report in alike for each in report.digests if each.subject == own.subject}
            if any(_is_only_digest_other(own, each) for each in theirs.values()):
                self.give_up()
                return
            theirs = {
                node: each for node, each in theirs.items() if node not in self._outvoted or each.digest == own.digest
            }
            if not theirs:
                continue
            # The peers vote by their digests. A side wins with a majority of all peers that have this code.
            against = {node: each.digest for node, each in theirs.items() if each.digest != own.digest}
            own_count = 1 + len(theirs) - len(against)
            rival_count = max(Counter(against.values()).values(), default=0)
            is_decided = 2 * max(own_count, rival_count) > 1 + len(alike)
            if against and not is_decided:
                self._tied_ns[own.subject] = tied_ns.get(own.subject, now_ns)
                if now_ns - self._tied_ns[own.subject] < TIE_NS:
                    continue
                is_decided = True  # no further report has come, so the votes count as they are
            if 2 * own_count > 1 + len(theirs):
                if is_decided:  # else two peers may be wrong in the same way
                    self._agree(own)
                    self._outvoted = self._outvoted.difference(theirs).union(against)
            else:
                self._differ(own, tuple(sorted(against)), is_tie=2 * rival_count <= 1 + len(theirs))

    @property
    def is_settled(self) -> bool:
        """Whether a digest of this peer has been judged beside those of all peers with its code."""
        own, alike = self._judged
        shared = {each.subject for each in own.digests}
        for report in self.others.values():
            if report.code == own.code:
                shared &= {each.subject for each in report.digests} if report in alike else set()
        return bool(shared) and not self._tied_ns

    def _agree(self, own: StateDigest) -> None:
        known = self.difference
        if known is None or (own.index >= known.last_index and own.part == known.part):
            self.difference = None
            self._agreed[own.part] = max(self._agreed[own.part], own.index)

    def _differ(self, own: StateDigest, others: tuple[str, ...], *, is_tie: bool) -> None:
        agreed_index = self._agreed[own.part]
        if own.index < agreed_index:
            return  # the states have become equal since
        known = self.difference
        if known is not None:
            is_tie = is_tie and known.is_tie  # a majority that has gone away was still right
            self.difference = replace(known, last_index=min(known.last_index, own.index), others=others, is_tie=is_tie)
        else:
            first_index = agreed_index + 1 if agreed_index < own.index else 1
            self.difference = Difference(first_index, own.index, others, is_tie, own.part)


def _is_only_digest_other(one: StateDigest, other: StateDigest) -> bool:
    return one.digest != other.digest and one.fingerprint is not None and one.fingerprint == other.fingerprint
