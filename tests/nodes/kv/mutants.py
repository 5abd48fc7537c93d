"""Bugs that somebody could put into Raft and the store on it, for `bin/fuzz raft`."""

from __future__ import annotations

from tests.support.mutants import Mutant

RAFT = "nodes/raft/"
CORE, LEADER, ELECTION, LOG, MEMBERS, STORAGE, SNAPSHOTS, PROGRESS, ACTOR = (
    RAFT + f"{stem}.py"
    for stem in ("core", "leader", "election", "log", "members", "storage", "snapshots", "progress", "actor")
)
SESSIONS, CLIENT, READS, SAVING, SERVICE, MEMBER = (
    f"zactor/replication/{stem}.py"
    for stem in ("requests/sessions", "clients/client", "requests/reads", "log/saving", "requests/service", "member")
)
ACTIONS = RAFT + "actions.py"
JOURNAL = "zactor/storage/journal.py"
KV_CLIENT, LOCKS, FENCED, LEASES = (f"nodes/kv/{stem}.py" for stem in ("client", "locks", "fenced", "leases"))
WATCHER = "nodes/kv/watcher.py"

MUTANTS = (
    # --- elections
    Mutant(
        "votes for several in one term (5.2)",
        CORE,
        'is_free = message.term > self.term or self.voted_for in ("", source)',
        "is_free = True",
    ),
    Mutant(
        "votes for a log that lacks something (5.4.1)",
        CORE,
        "            and self.log.is_up_to_date(message.last_index, message.last_term)\n",
        "",
    ),
    Mutant(
        "a vote is sent before it is durable (5.2)",
        CORE,
        "self.send_after(source, Vote(term=self.term, is_granted=is_granted))",
        "self.send_now(source, Vote(term=self.term, is_granted=is_granted))",
        may_survive=True,
    ),
    Mutant(
        "pre-votes count as votes (thesis 9.6)",
        ELECTION,
        "if message.is_pre != self.is_pre or (message.is_granted and message.term != expected):",
        "if message.is_granted and message.term != expected:",
    ),
    Mutant(
        "half of the voters is a majority",
        MEMBERS,
        "return 2 * sum(map(has, voters)) > len(voters)",
        "return 2 * sum(map(has, voters)) >= len(voters)",
    ),
    Mutant(
        "a candidate may vote for another one, too (5.2)",
        ELECTION,
        "            raft.vote_for(raft.me)\n",
        "",
    ),
    Mutant(
        "a vote is forgotten in a crash (5.2)",
        CORE,
        "return HardState(self.term, self.voted_for, *self._owed)",
        'return HardState(self.term, "", *self._owed)',
        may_survive=True,
    ),
    Mutant(
        "a term is forgotten in a crash, if the log does not have it (5.1)",
        CORE,
        "return HardState(self.term, self.voted_for, *self._owed)",
        "return HardState(self.log.last_term, self.voted_for, *self._owed)",
    ),
    Mutant(
        "a candidate says that its log is longer than it is (5.4.1)",
        ELECTION,
        "            last_index=raft.log.last_index,\n",
        "            last_index=raft.log.last_index + 9,\n",
    ),
    Mutant(
        "the longer log is taken for the newer one (5.4.1)",
        LOG,
        "return (last_term, last_index) >= (self.last_term, self.last_index)",
        "return (last_index, last_term) >= (self.last_index, self.last_term)",
        may_survive=True,
    ),
    # --- the log
    Mutant(
        "a peer acknowledges more than was compared (5.3)",
        CORE,
        "self.send_after(source, Appended(term=self.term, index=last))",
        "self.send_after(source, Appended(term=self.term, index=self.log.last_index))",
        may_survive=True,
    ),
    Mutant(
        "members that were cut from the log stay (thesis 4.1)",
        LOG,
        "        while self._configurations[-1].index >= index:\n",
        "        while self._configurations[-1].index > self.last_index + 99:\n",
        may_survive=True,
    ),
    Mutant(
        "what does not agree with the leader's log is kept (5.3)",
        LOG,
        "            if known is not None:\n                self.cut(index)\n",
        "            if known is not None:\n                continue\n",
    ),
    Mutant(
        "what is left of a save that had no room stays where it is",
        SAVING,
        "        self._storage.cut(self._writes[0].size_before)\n",
        "",
        may_survive=True,
    ),
    Mutant(
        "the log before new entries is not compared (5.3)",
        CORE,
        "if self.log.term(previous) != term:",
        "if self.log.term(previous) is None:",
    ),
    Mutant(
        "whatever follows is cut, conflict or not (R4; PySyncObj)",
        LOG,
        "            if known == each.term:\n                continue\n",
        "            if known == each.term and place:\n                continue\n",
        may_survive=True,
    ),
    Mutant(
        "entries are acknowledged before they are durable",
        CORE,
        "        self.send_after(source, Appended(term=self.term, index=last))\n        self.commit(",
        "        self.send_now(source, Appended(term=self.term, index=last))\n        self.commit(",
        may_survive=True,
    ),
    Mutant(
        "a leader counts its own log before it is durable",
        LEADER,
        "            return self._raft.durable_index\n",
        "            return self._raft.log.last_index\n",
        may_survive=True,
    ),
    Mutant(
        "what was cut while it was written counts as durable (R3)",
        CORE,
        "min(save.last_index, first_index - 1)",
        "save.last_index",
        may_survive=True,
    ),
    Mutant(
        "an entry of an earlier term is committed by counting (5.4.2)",
        LEADER,
        "if reached <= raft.commit_index or raft.log.term(reached) != raft.term:",
        "if reached <= raft.commit_index:",
        may_survive=True,
    ),
    Mutant(
        "more is called committed than was compared (Figure 2)",
        CORE,
        "        self.commit(min(message.commit_index, last))\n",
        "        self.commit(min(message.commit_index, self.log.last_index))\n",
        may_survive=True,
    ),
    Mutant(
        "a majority is one less",
        MEMBERS,
        "[(len(voters) - 1) // 2]",
        "[len(voters) // 2]",
    ),
    Mutant(
        "a leader of an earlier term is heeded",
        CORE,
        "        if term < self.term:\n            self._answer_older",
        "        if term < self.term and not isinstance(message, AppendEntries):\n            self._answer_older",
    ),
    Mutant(
        "what was sent to a peer counts as being there",
        PROGRESS,
        "        self.next_index = last_index + 1\n        return True",
        "        self.next_index, self.match_index = last_index + 1, last_index\n        return True",
    ),
    Mutant(
        "what has to wait for the disk leaves at once",
        SAVING,
        "            if last is None:\n",
        "            if last is None or len(self._writes) < 9:\n",
        may_survive=True,
    ),
    Mutant(
        "what had no room on the disk is written without its beginning",
        SAVING,
        "        for save in refused:\n",
        "        for save in refused[1:]:\n",
        may_survive=True,
    ),
    Mutant(
        "what is read of a journal is taken to be on the disk, too (fsyncgate)",
        JOURNAL,
        "                await self._disk.write(self.file, self.size, rest[: found.size])\n",
        "                pass\n",
    ),
    Mutant(
        "a torn record stays where it is",
        JOURNAL,
        "        await self.cut(self.size)\n",
        "",
        may_survive=True,
    ),
    Mutant(
        "a snapshot says that it has what is only committed",
        SNAPSHOTS,
        "        index = actor.applied_index\n",
        "        index = self._raft.commit_index\n",
    ),
    Mutant(
        "what was lost on its way is not sent again",
        LEADER,
        "            self._remind(source, progress)\n",
        "",
        may_survive=True,
    ),
    Mutant(
        "a snapshot that could not be sent is not sent again",
        SNAPSHOTS,
        "            raft.leadership.snapshot_failed(name)\n",
        "            pass\n",
        may_survive=True,
    ),
    Mutant(
        "what a peer is sent next says what it has (Figure 2)",
        LEADER,
        "        return 0 if progress is None else progress.match_index\n",
        "        return 0 if progress is None else progress.next_index - 1\n",
    ),
    Mutant(
        "a new leader takes every peer to have what is committed",
        LEADER,
        "self.progress.get(name) or Progress(0, next_index",
        "self.progress.get(name) or Progress(raft.commit_index, next_index",
    ),
    Mutant(
        "a snapshot is as late as the time of day, not as the log",
        SNAPSHOTS,
        "time_ns=self._parts.log_service.time_ns",
        "time_ns=actor.wall_ns()",
    ),
    Mutant(
        "a heartbeat commits all that a peer has",
        CORE,
        "        if self.is_whole and agrees:\n            self.commit(index)\n",
        "        if self.is_whole:\n            self.commit(self.log.last_index)\n",
    ),
    Mutant(
        "what was appended is committed",
        CORE,
        "        self.commit(min(message.commit_index, last))\n",
        "        self.commit(last)\n",
    ),
    Mutant(
        "a leader commits what it has alone",
        LEADER,
        "reached = raft.members.agreed(self._match_index)",
        "reached = raft.durable_index",
    ),
    Mutant(
        "who has been silent for a while is taken to have all",
        LEADER,
        "        return 0 if progress is None else progress.match_index\n",
        "        if progress is not None and self._raft.now_ns - progress.heard_ns > 100_000_000:\n"
        "            return self._raft.log.last_index\n"
        "        return 0 if progress is None else progress.match_index\n",
    ),
    Mutant(
        "what was acknowledged in an earlier term counts in this one",
        CORE,
        "        if term < self.term:\n            self._answer_older",
        "        if term < self.term and not (isinstance(message, Appended) and self.leadership is not None):\n"
        "            self._answer_older",
        may_survive=True,
    ),
    Mutant(
        "a snapshot takes the place of a newer log",
        SNAPSHOTS,
        "if head.index <= raft.commit_index or raft.log.term(head.index) == head.term:",
        "if raft.log.term(head.index) == head.term:",
        may_survive=True,
    ),
    Mutant(
        "a disk that was full once is not tried again",
        SAVING,
        "        self._actor.after(FULL_S, Retry())\n",
        "",
        may_survive=True,
    ),
    # --- reads and answers
    Mutant(
        "a follower reads without asking the leader",
        READS,
        'elif message.level in ("session", "eventual") or (message.level == "bounded" and self._is_fresh(message)):',
        'elif message.level in ("session", "eventual", "bounded"):',
    ),
    Mutant(
        "who leads answers bounded reads at once",
        READS,
        'message.level == "bounded" and self._is_fresh(message)',
        'message.level == "bounded" and (self._actor.is_serving or self._is_fresh(message))',
        may_survive=True,
    ),
    Mutant(
        "a bounded read is three times as old as it may be",
        READS,
        "self._actor.now_ns() - asked_ns <= message.bound_ns",
        "self._actor.now_ns() - asked_ns <= 3 * message.bound_ns",
    ),
    Mutant(
        "what the leader said is as fresh as its answer",
        READS,
        "self._known = asked_ns, index",
        "self._known = self._actor.now_ns(), index",
        may_survive=True,
    ),
    Mutant(
        "a bounded read does not wait for what the leader said",
        READS,
        "return self._actor.applied_index >= index and self._actor.now_ns() - asked_ns <= message.bound_ns",
        "return self._actor.now_ns() - asked_ns <= message.bound_ns",
    ),
    Mutant(
        "a read of the session does not wait for what its client saw",
        READS,
        'if message.level == "session" and self._actor.applied < message.at_least:',
        'if message.level == "session" and self._actor.applied + 1 < message.at_least:',
    ),
    Mutant(
        "a question that is asked again does not say what its client has seen",
        CLIENT,
        "else self._ask_group(query, target, first)",
        "else self._ask_group(replace(query, at_least=0), target, first)",
    ),
    Mutant(
        "a read of the session that waits is answered one command too early",
        READS,
        "self._for_commands.add(message.at_least, self._park(self._actor",
        "self._for_commands.add(message.at_least - 1, self._park(self._actor",
        may_survive=True,
    ),
    Mutant(
        "a client forgets what it saw in watches",
        WATCHER,
        "            self._session._seen = max(self._session._seen, answer.revision)\n",
        "",
    ),
    Mutant("a client forgets what it saw in reads", KV_CLIENT, "self._session._seen = answer.revision", "pass"),
    Mutant(
        "what had no room on the leader's disk is said to be refused",
        "zactor/replication/log/diskspace.py",
        "        is_still_full = member.saving.on_full(error)\n",
        "        is_still_full = member.saving.on_full(error)\n"
        "        service = member._member_parts.log_service\n"
        "        service.replica.refuse(service._proposed.give_up(), NoSpace(''))\n",
        may_survive=True,
    ),
    Mutant(
        "a leader reads without asking whether it still leads (thesis 6.4)",
        LEADER,
        "        self._asked.append(token)\n",
        "        self._raft.answer_reads([token], self._raft.commit_index)\n",
        may_survive=True,
    ),
    Mutant(
        "a question is answered one round of heartbeats too early (thesis 6.4)",
        LEADER,
        "while self._barriers and self._barriers[0].round <= confirmed:",
        "while self._barriers and self._barriers[0].round <= confirmed + 1:",
        may_survive=True,
    ),
    Mutant(
        "who has just begun to lead reads what it knew to be committed before (thesis 6.4)",
        LEADER,
        "max(barrier.commit_index, self._first_index)",
        "barrier.commit_index",
        may_survive=True,
    ),
    Mutant(
        "a leader tells others what is committed without asking whether it still leads",
        READS,
        "        self._turn.append((None, later))\n",
        "        later.reply(self._actor.applied_index)\n",
        may_survive=True,
    ),
    Mutant(
        "who leads no more answers what it was asked before",
        READS,
        "            self._fail(self._rounds.pop(token))\n",
        "            self.answer([(token, self._actor.applied_index)])\n",
    ),
    Mutant(
        "a follower answers before it has what the leader named",
        READS,
        "                self._for_index.add(index, parked)\n",
        "                self._answer(parked.message, parked.later)\n",
    ),
    # --- sessions, watches, locks
    Mutant(
        "what was sent and not answered is taken for not made",
        CLIENT,
        "        return error.sent\n",
        "        return False\n",
    ),
    Mutant(
        "what a leader that was deposed had taken is taken for not made",
        CLIENT,
        "return not isinstance(error, Overloaded | NotLeader) or isinstance(error, Deposed)",
        "return not isinstance(error, Overloaded | NotLeader)",
        may_survive=True,
    ),
    Mutant(
        "only the last attempt says whether a change may have been made",
        CLIENT,
        "self.may_be_done = self.may_be_done or _may_be_handled(error)",
        "self.may_be_done = _may_be_handled(error)",
    ),
    Mutant(
        "a leader that is deposed says that nothing was made",
        SERVICE,
        "        self.replica.refuse(self._proposed.give_up(), Deposed(because, error.detail))\n",
        "        self.replica.refuse(self._proposed.give_up(), error)\n",
        may_survive=True,
    ),
    Mutant(
        "a watch that was told nothing goes on from what its client saw elsewhere",
        WATCHER,
        "        return answer\n",
        "        else:\n            self.start = self._session._seen + 1\n        return answer\n",
    ),
    Mutant(
        "a change that is sent again is made again",
        SESSIONS,
        "        if sequence >= self.acknowledged_below:\n            self.answers[sequence] = answers\n",
        "        if sequence > self.acknowledged_below:\n            self.answers[sequence] = answers\n",
    ),
    Mutant(
        "snapshots forget which changes were made",
        SESSIONS,
        "            session.answers.update(part.answers)\n",
        "",
        may_survive=True,
    ),
    Mutant(
        "a change of a lost session is made again in another",
        CLIENT,
        "self._forget(submit.session)\n                    submit.check_not_made(error)",
        "self._forget(submit.session)",
        may_survive=True,
    ),
    Mutant(
        "a watch goes on after a revision that it did not show",
        WATCHER,
        "self.start = answer.revision + 1",
        "self.start = answer.revision + 2",
    ),
    Mutant(
        "a watch begins again at the revision that it showed",
        WATCHER,
        "self.start = answer.revision + 1",
        "self.start = answer.revision",
    ),
    Mutant(
        "who stands before one is looked for in an old state",
        LOCKS,
        "question(op.Newest(*places(self.name), created))",
        'question(op.Newest(*places(self.name), created), level="eventual")',
    ),
    Mutant(
        "a lease lives from when it was known to be kept alive, not from when that was asked for",
        KV_CLIENT,
        "            raise LeaseLost(str(error)) from error\n        self._begun_ns = begun_ns\n",
        "            raise LeaseLost(str(error)) from error\n        self._begun_ns = self.client.door.now_ns()\n",
        may_survive=True,
    ),
    Mutant(
        "a token is as old as the wish for a lock, not as the hold",
        LOCKS,
        "        self._token = created\n",
        "        self._token = self.lease.id\n",
        may_survive=True,
    ),
    Mutant(
        "each peer gives entries its own time",
        SERVICE,
        "time_ns = max(self.time_ns, batch.time_ns)",
        "time_ns = max(self.time_ns, batch.time_ns, self._actor.wall_ns())",
    ),
    Mutant(
        "a resource forgets the highest token in a crash",
        FENCED,
        '                await self.disk.replace(HIGHEST, message.token.to_bytes(8, "big"))\n',
        "                pass\n",
        may_survive=True,
    ),
    Mutant(
        "a resource takes any token",
        FENCED,
        "if message.token < self._highest:",
        "if message.token < self._highest - 1_000_000:",
    ),
    Mutant(
        "entries bear the time of day of whoever leads",
        SERVICE,
        "        time_ns = self._clock.read(self._actor.now_ns(), wall_ns)\n",
        "        time_ns = self._actor.wall_ns()\n",
    ),
    Mutant(
        "whoever leads next sets the log to its time of day",
        SERVICE,
        "        self.is_serving = True\n",
        "        self.is_serving, self._clock = True, LogClock(0)\n",
    ),
    Mutant(
        "who follows goes on with its own clock, ahead of a leader that is drawn back",
        SERVICE,
        "            self._clock.heard(batch.time_ns, self._actor.now_ns())\n",
        "            actor = self._actor\n"
        "            time_ns = max(batch.time_ns, self._clock.read(actor.now_ns(), actor.wall_ns()))\n"
        "            self._clock.heard(time_ns, actor.now_ns())\n",
    ),
    Mutant(
        "a token is not synced before it counts",
        FENCED,
        'await self.disk.replace(HIGHEST, message.token.to_bytes(8, "big"))',
        'await self.disk.write(HIGHEST, 0, message.token.to_bytes(8, "big"))',
        may_survive=True,
    ),
    # --- what a start, and a snapshot, stand for (7)
    Mutant(
        "after a start all that is in the log counts as committed",
        ACTIONS,
        "found.hard_state, settings, member.rng, member.now_ns())",
        "found.hard_state, settings, member.rng, member.now_ns(), log.last_index)",
    ),
    Mutant(
        "after a start the state of the snapshot is missing",
        ACTOR,
        "self._storage.recover(self.sessions.restore)",
        "self._storage.recover(lambda _parts: None)",
    ),
    Mutant(
        "after a start commands are counted from the beginning",
        ACTIONS,
        "self._parts.log_service.start(head.index, head.applied, head.time_ns)",
        "self._parts.log_service.start(head.index, 0, head.time_ns)",
    ),
    Mutant(
        "after a start entries are counted for commands",
        ACTIONS,
        "start(head.index, head.applied, head.time_ns)",
        "start(head.index, head.index, head.time_ns)",
    ),
    Mutant(
        "after a start all that is in the log counts as applied",
        ACTIONS,
        "start(head.index, head.applied, head.time_ns)",
        "start(log.last_index, head.applied, head.time_ns)",
    ),
    Mutant(
        "after a start it is forgotten where the snapshot stands in the log",
        ACTIONS,
        "start(head.index, head.applied",
        "start(0, head.applied",
    ),
    Mutant(
        "after a start the log is as late as the time of day",
        ACTIONS,
        "self._parts.log_service.start(head.index, head.applied, head.time_ns)",
        "self._parts.log_service.start(head.index, head.applied, member.wall_ns())",
    ),
    Mutant(
        "after a start the term of the snapshot's last entry is forgotten",
        ACTIONS,
        "Log(head.members, head.index, head.term, found.entries, head.kept_out)",
        "Log(head.members, head.index, 0, found.entries, head.kept_out)",
    ),
    Mutant(
        "after a start the snapshot's last entry is of the present term",
        ACTIONS,
        "Log(head.members, head.index, head.term, found.entries, head.kept_out)",
        "Log(head.members, head.index, found.hard_state.term, found.entries, head.kept_out)",
    ),
    Mutant(
        "after a start the log begins without a snapshot",
        ACTIONS,
        "Log(head.members, head.index, head.term, found.entries, head.kept_out)",
        "Log(head.members, 0, 0, found.entries, head.kept_out)",
    ),
    Mutant(
        "after a start entries of earlier terms are missing",
        ACTIONS,
        "Log(head.members, head.index, head.term, found.entries, head.kept_out)",
        "Log(head.members, head.index, head.term, [e for e in found.entries if e.term == found.hard_state.term])",
    ),
    Mutant(
        "after a start term and vote are forgotten (5.1, 5.2)",
        ACTIONS,
        "Raft(me, log, found.hard_state, settings",
        "Raft(me, log, found.hard_state.__class__(), settings",
    ),
    Mutant(
        "a save in which term and vote are as before has none",
        ACTIONS,
        "self._storage.save, self._raft.hard_state, save)",
        "self._storage.save, save.hard_state or self._raft.hard_state.__class__(), save)",
    ),
    Mutant(
        "a snapshot has the term of the last entry, not of its own",
        SNAPSHOTS,
        "index, term, members=log",
        "index, log.last_term, members=log",
    ),
    Mutant(
        "a snapshot has the term of who takes it, not of its last entry",
        SNAPSHOTS,
        "index, term, members=log",
        "index, self._raft.term, members=log",
    ),
    Mutant(
        "a journal that begins again lacks its first entry",
        SNAPSHOTS,
        "raft.log.slice(head.index + 1, raft.log.last_index)",
        "raft.log.slice(head.index + 2, raft.log.last_index)",
    ),
    Mutant(
        "a journal that begins again has the snapshot's last entry again",
        SNAPSHOTS,
        "raft.log.slice(head.index + 1, raft.log.last_index)",
        "raft.log.slice(head.index, raft.log.last_index)",
    ),
    Mutant(
        "after a start the log stands one earlier",
        ACTIONS,
        "Log(head.members, head.index, head.term",
        "Log(head.members, max(0, head.index - 1), head.term",
    ),
    Mutant(
        "after a start the snapshot's last entry is applied again",
        ACTIONS,
        "start(head.index, head.applied, head.time_ns)",
        "start(head.index - 1, head.applied, head.time_ns)",
    ),
    Mutant(
        "after a start the first entry behind the snapshot is not applied",
        ACTIONS,
        "start(head.index, head.applied, head.time_ns)",
        "start(head.index + 1, head.applied, head.time_ns)",
    ),
    Mutant(
        "after a start one command more is counted than was made",
        ACTIONS,
        "start(head.index, head.applied, head.time_ns)",
        "start(head.index, head.applied + 1, head.time_ns)",
    ),
    Mutant(
        "after a start one command less is counted than was made",
        ACTIONS,
        "start(head.index, head.applied, head.time_ns)",
        "start(head.index, max(0, head.applied - 1), head.time_ns)",
    ),
    Mutant(
        "after a start the log is as late as the own clock",
        ACTIONS,
        "start(head.index, head.applied, head.time_ns)",
        "start(head.index, head.applied, member.now_ns())",
    ),
    Mutant(
        "after a start leases do not end in the order of their times",
        LEASES,
        "        heapify(self._ends)\n",
        "",
    ),
    Mutant(
        "a client acknowledges answers that it does not have",
        CLIENT,
        "acknowledged_below=session.low,",
        "acknowledged_below=self._sequence,",
    ),
)

SLIPS = (
    Mutant(
        "two locks of one lease have one key",
        LOCKS,
        """keys.take(self._first_key)
                self._has_key = True
""",
        """self._first_key
                self._has_key = True
                self._token = self._token or -1  # so a key that is there counts as its own
""",
    ),
)
"""Found where users ask twice for a lock, on Raft and on Paxos."""

USERS_BUGS = (
    Mutant(
        "each snapshot counts as frozen, and is read while the state changes",
        "zactor/replication/guards/machine_guard.py",
        'return getattr(method, "is_frozen_snapshot", False) and not inspect.isgeneratorfunction(method)',
        "return True",
    ),
)
"""Found with a state machine that has the slips of users, on Raft and on Paxos."""
