"""Bugs that somebody could put into Paxos for a log, for `bin/fuzz paxos`. Those for one value are in `mutants`."""

from __future__ import annotations

from tests.nodes.kv.mutants import MUTANTS as SHARED
from tests.support.mutants import Mutant

FOUND_HERE = (
    "a read of the session does not wait for what its client saw",
    "a question that is asked again does not say what its client has seen",
    "who follows goes on with its own clock, ahead of a leader that is drawn back",
)

PAXOS = "nodes/paxos/"
CORE, SCOUT, LEADER, SLOTS, CONFIGS, QUORUMS, SNAPSHOTS, STORAGE, MEMBER = (
    PAXOS + f"{stem}.py"
    for stem in ("core", "scout", "leader", "slots", "configs", "quorums", "snapshots", "storage", "member")
)

MUTANTS = (
    # --- ballots, promises and quorums (2.2)
    Mutant(
        "a promise leaves before it is durable",
        CORE,
        "            self._send_after.append((source, promise))\n",
        "            self._send_now.append((source, promise))\n",
        may_survive=True,
    ),
    Mutant(
        "an acceptance leaves before it is durable",
        CORE,
        "            self._send_after.append((source, accepted))\n",
        "            self._send_now.append((source, accepted))\n",
        may_survive=True,
    ),
    Mutant(
        "a leader counts its own acceptor before that has it durably",
        CORE,
        "        return slot if ballot == self.slots.promised else 0\n",
        "        return self.slots.arrived\n",
        may_survive=True,
    ),
    Mutant(
        "of several values that of the lowest ballot is adopted (P2c)",
        SCOUT,
        "known.ballot < each.ballot",
        "known.ballot > each.ballot",
    ),
    Mutant(
        "what others have accepted is not adopted (P2c)",
        SCOUT,
        "        for name in self._promised:\n",
        "        for name in ():\n",
    ),
    Mutant(
        "one promise less is enough",
        QUORUMS,
        "return self._count(names) >= self.phase1\n",
        "return self._count(names) >= self.phase1 - 1\n",
    ),
    Mutant(
        "one acceptance less is enough",
        LEADER,
        "[-self.quorums.phase2]",
        "[1 - self.quorums.phase2]",
    ),
    Mutant(
        "a promise for an earlier ballot counts",
        SCOUT,
        "message.ballot != self.ballot or ",
        "",
        may_survive=True,
    ),
    Mutant(
        "a promise does not name what its acceptor knows to be chosen",
        CORE,
        "slots.range(message.first_slot, slots.last)",
        "slots.range(max(message.first_slot, slots.chosen + 1), slots.last)",
    ),
    # --- reads, other acceptors
    Mutant(
        "a leader reads without asking whether it still leads",
        LEADER,
        "        self._asked.append(token)\n",
        "        self._paxos.answer_reads([token], self._paxos.slots.chosen)\n",
        may_survive=True,
    ),
    Mutant(
        "a leader reads before it knows what was chosen before it",
        LEADER,
        "        if paxos.slots.chosen < self.last_adopted or self.is_passing:\n",
        "        if False:\n",
        may_survive=True,
    ),
    Mutant(
        "a leader proposes what is for other acceptors",
        LEADER,
        " or self.last == self.end:\n",
        ":\n",
        may_survive=True,
    ),
    Mutant(
        "other acceptors are not asked for promises",
        CORE,
        '        self._stand(because="other acceptors have promised it nothing yet")\n',
        "        self.lead(self.slots.promised, {})\n",
        may_survive=True,
    ),
    # --- what a snapshot, and a journal behind it, stand for
    Mutant(
        "a snapshot says that it has what is only chosen",
        SNAPSHOTS,
        "        index = actor.applied_index\n",
        "        index = actor.core.slots.chosen\n",
    ),
    Mutant(
        "a snapshot forgets how many commands it stands for",
        SNAPSHOTS,
        "self._storage.head(index, actor.applied, self._parts.log_service.time_ns",
        "self._storage.head(index, 0, self._parts.log_service.time_ns",
    ),
    Mutant(
        "a snapshot is as late as the time of day, not as the log",
        SNAPSHOTS,
        "actor.applied, self._parts.log_service.time_ns, configs",
        "actor.applied, actor.wall_ns(), configs",
    ),
    Mutant(
        "a journal that begins again forgets the promise",
        SNAPSHOTS,
        "Save(0, slots.promised, chosen, slots.after(head.index))",
        "Save(0, slots.promised.__class__(0, ''), chosen, slots.after(head.index))",
        may_survive=True,
    ),
    Mutant(
        "a journal that begins again forgets what is accepted and not chosen",
        SNAPSHOTS,
        "slots.after(head.index)",
        "slots.range(head.index + 1, slots.chosen)",
    ),
    Mutant(
        "a snapshot forgets who the acceptors are",
        SNAPSHOTS,
        ", configs)",
        ")",
        may_survive=True,
    ),
    Mutant(
        "another's snapshot is taken over without its state",
        SNAPSHOTS,
        "parts, actor.sessions.restore)",
        "parts, lambda _parts: None)",
    ),
    # --- what is there after a start
    Mutant(
        "what a leader calls chosen is learned from another ballot, too (2.3)",
        SLOTS,
        " and accepted[slot].ballot == self.promised",
        "",
    ),
    Mutant(
        "after a start the first value of a slot counts, not the last",
        STORAGE,
        "accepted.update({each.slot: each for each in written.accepted})",
        "accepted = {each.slot: each for each in written.accepted} | accepted",
    ),
    Mutant(
        "after a start all that was accepted counts as chosen",
        MEMBER,
        "Slots(found.promised, found.chosen, ",
        "Slots(found.promised, max([found.chosen, *[each.slot for each in found.accepted]]), ",
    ),
    Mutant(
        "what is accepted is saved as chosen",
        CORE,
        "chosen = self.slots.chosen if self.is_replica",
        "chosen = self.slots.arrived if self.is_replica",
    ),
    Mutant(
        "after a start what is accepted and not chosen is missing",
        MEMBER,
        "head.index, found.accepted)",
        "head.index, [each for each in found.accepted if each.slot <= found.chosen])",
    ),
    Mutant(
        "after a start the state of the snapshot is missing",
        MEMBER,
        "self._storage.recover(self.sessions.restore)",
        "self._storage.recover(lambda _parts: None)",
    ),
    Mutant(
        "after a start commands are counted from the beginning",
        MEMBER,
        "self._member_parts.log_service.start(head.index, head.applied, head.time_ns)",
        "self._member_parts.log_service.start(head.index, 0, head.time_ns)",
    ),
    Mutant(
        "after a start what follows on the snapshot is counted twice",
        MEMBER,
        "start(head.index, head.applied, head.time_ns)",
        "start(head.index, head.applied + len(found.accepted), head.time_ns)",
    ),
    Mutant(
        "after a start the log is as late as the time of day",
        MEMBER,
        "self._member_parts.log_service.start(head.index, head.applied, head.time_ns)",
        "self._member_parts.log_service.start(head.index, head.applied, self.wall_ns())",
    ),
    Mutant(
        "after a start slots that are in the snapshot are open again",
        MEMBER,
        "Slots(found.promised, found.chosen, head.index, found.accepted)",
        "Slots(found.promised, found.chosen, 0, found.accepted)",
    ),
    # --- what Paxos has in common with Raft
    *(each for each in SHARED if each.name in FOUND_HERE),
)

IN_CORES = (
    Mutant(
        "a leader adopts only its own values",
        SCOUT,
        "        for name in self._promised:\n",
        "        for name in ():\n",
    ),
    Mutant("a leader adopts the oldest values", SCOUT, "known.ballot < each.ballot", "known.ballot > each.ballot"),
    Mutant("too few promise", QUORUMS, "self._count(names) >= self.phase1\n", "len(names) >= self.phase1 - 1\n"),
    Mutant(
        "an acceptor counts what is not durable",
        CORE,
        "return slot if ballot == self.slots.promised else 0",
        "return self.slots.arrived",
    ),
    Mutant(
        "a leader goes on with acceptors that others follow",
        LEADER,
        "if self.end is None and decode_quorums(adopted[slot].value) is not None:",
        "if False:",
    ),
    Mutant("a leader proposes beyond its acceptors", LEADER, " or self.last == self.end:\n", ":\n"),
    Mutant(
        "a leader does no phase 1 with other acceptors",
        CORE,
        '        self._stand(because="other acceptors have promised it nothing yet")\n',
        "        self.lead(self.slots.promised, {})\n",
    ),
    Mutant("a lower ballot is heeded", CORE, "if ballot < self.slots.promised:", "if False:"),
    Mutant("a promise hides what was collected", CORE, " or message.first_slot <= slots.collected", ""),
    Mutant("a slot is learned before it has arrived", SLOTS, "min(chosen, self.arrived)", "min(chosen, self.last)"),
    Mutant("a value of another ballot counts", SLOTS, " and accepted[slot].ballot == self.promised", ""),
)
"""Found by the random tests of the cores alone."""
