"""Bugs of stores that begin anew, and of the places of watches, for `bin/fuzz raft/anew paxos/anew`."""

from __future__ import annotations

from tests.support.mutants import Mutant

CLIENT, MEMBER, READS, SESSIONS = (
    f"zactor/replication/{stem}.py" for stem in ("clients/client", "member", "requests/reads", "requests/sessions")
)
STORE, WATCHER, WATCHES = (f"nodes/kv/{stem}.py" for stem in ("store", "watcher", "watches"))

SMALL_ANSWERS = {"nodes.kv.watches.SCAN_MAX": 2, "nodes.kv.watches.PART_SIZE": 1}
"""The bounds that the mutants need in each seed: a search ends after two changes, and a part has one change."""

SHARED = (
    Mutant("a session is numbered by its index alone", SESSIONS, "number = self.origin + index", "number = index"),
    Mutant("a lease is numbered by its revision alone", STORE, "self._origin + self.revision", "self.revision"),
    Mutant(
        "a watch goes on in a store that was begun anew",
        READS,
        "        state.check_origin(message.origin)\n        later",
        "        later",
        needs=Mutant(
            "a watcher forgets its store", WATCHER, "self._origin not in (None, self._session.origin)", "False"
        ),
    ),
    Mutant(
        "a watch from now begins at the revision of any replica",
        CLIENT,
        "Query(body=body, origin=client.origin or 0)",
        'Query(body=body, level="eventual", origin=client.origin or 0)',
    ),
    Mutant(
        "a watch from now begins at its first read",
        WATCHER,
        "await self._mark.place()",
        "await Mark(self._session, _ASK_REVISION, _revision_in).place()",
    ),
    Mutant(
        "a later change overtakes a watch from now",
        CLIENT,
        "_Change(self, body, self._marks)\n        if self._marks:",
        "_Change(self, body, None)\n        if False:",
    ),
    Mutant(
        "`changed` ends with the first part of its search",
        WATCHER,
        "if answer is None and not asked_ns",
        "if not asked_ns",
    ),
    Mutant("a part counts as the whole revision", WATCHER, "if not answer.more:", "if True:"),
)

RAFT = (
    *SHARED,
    Mutant(
        "a leader that was deposed in this turn takes requests",
        MEMBER,
        " or core.leadership is not service.leadership:",
        ":",
        may_survive=True,  # with `--set operator.pause=30ms` a few seeds find it
    ),
)
