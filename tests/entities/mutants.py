"""Mutants of entities, copies and workflows, each as a patch, which `configs/entities-trial.yaml` must find.

python -m tests.entities.mutants --starts 1

A `seed` has found its mutant. Seeds move with the code, so the tests go on from there until one finds it.
"""

from __future__ import annotations

import sys

from tests.nodes.files.mutants import Mutant
from tests.support.mutation import ROOT, Ground, main

TRIAL = ROOT / "configs" / "entities-trial.yaml"
UNITS = ("tests/entities/test_shards.py", "tests/nodes/entities/test_table.py", "tests/workflows/test_steps.py")
CRASHES = ("tests/nodes/entities/test_replica.py",)

HOST, SHARD, OUTBOXES, SESSIONS, TIMERS = (
    f"zactor/entities/{stem}.py" for stem in ("host", "shard", "outboxes", "sessions", "timers")
)
REPLICA, RECORDS, TABLE, BLOCKS, PLACEMENT = (
    f"nodes/entities/{stem}.py" for stem in ("replica", "records", "table", "blocks", "placement")
)
STEPS, EXECUTION = "zactor/durability/step_runner.py", "zactor/workflows/execution.py"

_DROPPING = "ANSWERS_SIZE_MAX or len(self._sessions) > SESSIONS_MAX:\n            self._drop_oldest()\n"

FEW_SESSIONS = Mutant("a shard keeps two sessions", SESSIONS, _DROPPING, _DROPPING.replace("SESSIONS_MAX", "2"))
"""No mistake: the trial has too few callers for a shard to drop a session, unless it keeps so few."""

MUTANTS = (
    Mutant(
        "the leader's own sync commits",
        REPLICA,
        "        self._store = LeaderStore(self)\n",
        "        self._store, raft = LeaderStore(self), self.core\n"
        "        raft.leadership.on_persisted = lambda: raft.commit(raft.durable_index)\n",
    ),
    Mutant("a read needs no barrier", SHARD, "self.store.confirm(partial(self._done, turn))", "self._done(turn)", 30),
    Mutant(
        "a shard outlives its term",
        REPLICA,
        "        if has_stopped:\n            self._end_store(str(self.not_leader()))\n",
        "",
    ),
    Mutant(
        "a shard goes on after a record was refused",
        RECORDS,
        "        if no_space is not None:\n",
        "        if no_space is not None:\n            self._changes = {}\n",
    ),
    Mutant(
        "messages are numbered by the name of the leader's cell",
        OUTBOXES,
        "(self._epoch, each.number)",
        "(self._epoch + shard.cell.name, each.number)",
    ),
    Mutant(
        "a shard takes a message of a session that it may have dropped",
        SESSIONS,
        _DROPPING,
        FEW_SESSIONS.after + "            self._entries.drop(FORGOTTEN)\n",
    ),
    Mutant(
        "an entity is passivated before its commit",
        HOST,
        "entity.record <= entity.shard.committed and entity.key",
        "entity.key",
    ),
    Mutant(
        "the timer of a passivated entity is forgotten",
        TIMERS,
        "pause_ns = self._handle(shard.entity(key),",
        "pause_ns = key in shard.host.active and self._handle(shard.entity(key),",
    ),
    Mutant(
        "a new term forgets the timers of passivated entities",
        TIMERS,
        "        self._cursor = rows.DUE\n",
        "        self._cursor = _LAST\n",
    ),
    Mutant("a merge loses a deletion", BLOCKS, "del keys[place], values[place]", "pass"),
    Mutant(
        "a merge that fails loses its deletions",
        TABLE,
        'unless the merge has ended."""\n',
        'unless the merge has ended."""\n'
        "        for key in [key for key, value in (self._merging or {}).items() if value is None]:\n"
        "            self.changes.get(key) is None and self._forget(key)\n",
    ),
    Mutant(
        "a merge loses a change that was made meanwhile",
        TABLE,
        "if merged.get(key, _ABSENT) is not new",
        "if key not in merged",
    ),
    Mutant(
        "a merge that fails loses a change that was made meanwhile",
        TABLE,
        'unless the merge has ended."""\n',
        'unless the merge has ended."""\n'
        "        if self._merging is not None:\n"
        "            self._use(self.file, self.blocks, self._merging)\n",
    ),
    Mutant("a step starts before its commit", STEPS, "self._hold(self._admit, job)", "self._admit(job)"),
    Mutant(
        "a replay starts the steps of its history again",
        EXECUTION,
        "            self.outputs.clear()\n",
        "            self.outputs = [each for each in self.outputs if each.command.sort == STEP]\n",
    ),
    Mutant(
        "the result of an attempt that timed out resumes a later await",
        STEPS,
        "        for job in self._running:\n            if job.deadline_ns <= now_ns:\n",
        "        for job in list(self._running):\n"
        "            if job.deadline_ns <= now_ns:\n"
        "                del self._running[job]\n"
        "                job.wait.notify = lambda wait, owner=job.owner: [\n"
        "                    self._returned(each, wait) for each in list(self._running) if each.owner == owner\n"
        "                ]\n"
        "                self._end(job, None, TimeoutError())\n"
        "            elif False:\n",
    ),
    Mutant(
        "a new process founds a group",
        PLACEMENT,
        "        if found is None:\n            return\n",
        "        if found is None:\n"
        "            if own is None and self.memory.is_open and not census.copies_of(shard):\n"
        "                self._order(copy, CreateCopy(is_first=True))\n"
        "            return\n",
    ),
    Mutant(
        "a folder goes before its removal is committed",
        PLACEMENT,
        "        if own is None:\n            if is_wanted:\n",
        "        if own is not None and not is_wanted and self.memory.is_open and len(leader.members) > 1:\n"
        "            self._order(copy, RemoveCopy(progress=None))\n"
        "        elif own is None:\n            if is_wanted:\n",
    ),
)

APART = (
    "an entity is passivated before its commit",
    "the timer of a passivated entity is forgotten",
    "a merge loses a deletion",
    "a merge loses a change that was made meanwhile",
    "the result of an attempt that timed out resumes a later await",
)
"""These do not count: the trial finds them without faults, too."""


if __name__ == "__main__":
    main(sys.argv[1:], Ground(TRIAL, MUTANTS, UNITS, CRASHES))
