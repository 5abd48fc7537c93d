"""The slots of a Paxos member in pages, for `zactor paxos log`: from its memory, or from the files of a stopped one."""

from __future__ import annotations

from functools import partial

from zactor.message import decoder
from zactor.replication.log.log_pages import (
    ListedEntry,
    LogOutline,
    LogPage,
    PageReader,
    QuorumRule,
    ReadLog,
    StoredLog,
    page_of,
)
from zactor.replication.members.identity import new_identity

from .ballots import ZERO
from .configs import ALPHA, Config, Configs
from .quorums import flexible
from .slots import Slots
from .storage import PaxosHead, PaxosJournalHead, PaxosRecord


def paxos_page(slots: Slots, configs: Configs, identity: str, asked: ReadLog) -> LogPage:
    """Return a page of the accepted values. Slots without a value are left out."""
    quorums = configs.at(slots.chosen + 1)
    until = configs.last_slot(slots.chosen + 1) or slots.chosen + ALPHA  # a later slot may have acceptors unknown here
    rule = QuorumRule(quorums.acceptors, quorums.phase2)
    outline = LogOutline(identity, slots.collected + 1, slots.last, slots.chosen, (rule,), until)
    accepted = slots.range(asked.first, asked.first + asked.count - 1)
    entries = (ListedEntry(each.slot, each.ballot.number, each.value, 0, each.ballot.proposer) for each in accepted)
    return page_of(outline, entries)


def stored_reader(stored: StoredLog) -> tuple[str, PageReader]:
    """Return the name of the state machine, and the slots in a member's files. Raises msgspec's errors."""
    oldest_journal = stored.journals[0]
    begin: PaxosJournalHead = decoder(PaxosJournalHead)(oldest_journal[0])
    head: PaxosHead = decoder(PaxosHead)(stored.snapshot_head) if stored.snapshot_head else PaxosHead(0, "")
    records: list[PaxosRecord] = [decoder(PaxosRecord)(each) for journal in stored.journals for each in journal[1:]]
    chosen = max((record.chosen for record in records), default=0)
    slots = Slots(ZERO, chosen, head.index, (each for record in records for each in record.accepted))
    first = sorted(new_identity(name, token) for name, token in stored.memory.genesis.items())
    configs = Configs(head.configs or [Config(1, flexible(first, *begin.phases))])
    for each in slots.range(head.index + 1, chosen):
        configs.learn(each.slot, each.value)
    return begin.machine, partial(paxos_page, slots, configs, stored.memory.identity)
