"""Bugs that somebody could put into streams, for `bin/fuzz kernel/streams`."""

from __future__ import annotations

from tests.support.mutants import Mutant

READER, WRITER, STREAMS = (
    f"zactor/kernel/streaming/{stem}.py" for stem in ("stream_reader", "stream_writer", "streams")
)
CANCELLING = "zactor/kernel/asking/cancelling.py"

MUTANTS = (
    Mutant(
        "an actor takes a timeout for the end",
        READER,
        "            rows = await wait\n",
        "            rows = await wait\n        except AskTimeout:\n            rows = []\n",
    ),
    Mutant(
        "an actor takes a lost connection for the end",
        READER,
        "            self._failure = self._failure or failure\n            return\n",
        '            self._has_ended = type(failure).__name__ == "ConnectionLost"\n'
        "            self._failure = None if self._has_ended else self._failure or failure\n            return\n",
    ),
    Mutant(
        "a failure hands out the parts behind a gap",
        READER,
        "        if self.has_ended:\n            return\n",
        "        if self.has_ended:\n            return\n"
        "        if wait.error is not None:\n            self._ready.extend(self._early.values())\n",
    ),
    Mutant(
        "a refusal does not wait for large parts",
        WRITER,
        "            with contextlib.suppress(Cancelled):  # the error of the handler is still to be reported\n",
        "            self._send_part()\n            self._large_parts = 0\n"
        "            with contextlib.suppress(Cancelled):\n",
    ),
    Mutant(
        "a balancer knows only of a first part, and repeats a stream after the second",
        STREAMS,
        "        self.has_parts = True\n",
        "        self.has_parts = part.number == 0\n",
    ),
    Mutant(
        "a reader that has waited in vain for a further item leaves the handler running",
        READER,
        '        what = "its reader took no item" if',
        "        if self._consumed_items and not self._held_items:\n"
        '            return self._kernel.settle(self.wait, None, AskTimeout("no item came"))\n'
        '        what = "its reader took no item" if',
        may_survive=True,
    ),
    Mutant(
        "a stream that was never sent counts as empty",
        READER,
        "        self._error = wait.error\n",
        '        if not getattr(wait.error, "sent", True):\n            wait.error, wait.value = None, 0\n'
        "        self._error = wait.error\n",
    ),
    Mutant(
        "a process that falls silent has ended its streams",
        READER,
        "        self._kernel.streams.inflows.pop(wait.id, None)\n",
        "        self._kernel.streams.inflows.pop(wait.id, None)\n"
        '        if "was silent" in str(wait.error):\n            wait.error, wait.value = None, self._items\n',
    ),
    Mutant(
        "a reader that has waited in vain for the first item does not cancel",
        READER,
        '        what = "its reader took no item" if',
        "        if not self._parts:\n"
        '            return self._kernel.settle(self.wait, None, AskTimeout(f"{self.name}: no item came within"))\n'
        '        what = "its reader took no item" if',
    ),
    Mutant(
        "the handler of a stream that was passed on outlives a lost balancer",
        CANCELLING,
        "        if task.mail.ask.__class__ is not BatchAsk:\n",
        "        if task.mail.ask.__class__ is not BatchAsk and len(task.mail.ask.chain or ()) < 2:\n",
    ),
    Mutant(
        "burst: a writer goes on waiting for a reader that is lost",
        "zactor/kernel/delivery/peers.py",
        "        self._kernel.backlogs.forget(link)\n",
        "        if link.has_said_bye:\n            self._kernel.backlogs.forget(link)\n",
    ),
)
