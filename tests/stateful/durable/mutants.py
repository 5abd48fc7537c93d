"""Bugs that somebody could put into durable actors, for `bin/fuzz durable/trial`."""

from __future__ import annotations

from tests.support.mutants import Mutant

COMMITS, INBOX, CLIENTS, OUTBOX, DELIVERY = (
    f"zactor/stateful/durable/{stem}.py" for stem in ("commits", "receiving", "client_sessions", "outbox", "delivery")
)
JOURNALS, SESSION, TIMERS = (f"zactor/stateful/durable/{stem}.py" for stem in ("journals", "session", "timers"))

MUTANTS = (
    Mutant("a write is as good as a sync", JOURNALS, "        await synced\n", ""),
    Mutant("a turn without changes need not wait", COMMITS, "        if not self.turns:\n", "        if True:\n"),
    Mutant(
        "plain actors are told at once",
        DELIVERY,
        "shell.hold(self.tell_once, sender, address, message)",
        "self.tell_once(sender, address, message)",
    ),
    Mutant("all of an outbox may leave", OUTBOX, " if each.number <= self.synced]", "]"),
    Mutant(
        "what was heard is in memory alone",
        INBOX,
        "self._entries.put(RECEIVED + sender, (epoch, number))",
        "self._entries.values[RECEIVED + sender] = epoch, number",
    ),
    Mutant(
        "answers are not looked at after a start", CLIENTS, "            self._count(name, int(number), answer)\n", ""
    ),
    Mutant(
        "an ask that timed out was not done",
        SESSION,
        "not isinstance(error, ConnectionLost) or error.sent",
        "isinstance(error, ConnectionLost) and error.sent",
    ),
    Mutant(
        "a timer that is overdue is over",
        TIMERS,
        "            self._wake(number, timer, left_ns)\n        return has_changed",
        "            left_ns and self._wake(number, timer, left_ns)\n        return has_changed",
    ),
    Mutant(
        "on_start tells again",
        "zactor/stateful/durable/context.py",
        "self._forget_transaction()\n        if not has_current",
        "self._forget_transaction()\n        self._actor.on_start()\n        if not has_current",
    ),
    Mutant("older journals go with the first piece", JOURNALS, "if self._older and not piece:", "if self._older:"),
    Mutant(
        "a snapshot that was begun is whole",
        JOURNALS,
        "self._uncopied = self._all_entries()  # a snapshot",
        "pass  # a snapshot",
    ),
    Mutant(
        "the parts of a batch always end",
        JOURNALS,
        "if flags & IS_FIRST:",
        "if flags & IS_FIRST and (not begun or parts[parts.index(part) - 1][0] & IS_LAST):",
    ),
    Mutant(
        "a record without room is given up",
        JOURNALS,
        "await self.wait_for_free_space(problem, cut)\n",
        "await self.wait_for_free_space(problem, cut)\n                break\n",
    ),
    Mutant(
        "leaving an outbox needs no record",
        DELIVERY,
        "        shell.must_write = True\n        shell.continuity",
        "        shell.continuity",
    ),
)
