"""Mistakes that somebody could make in the balancer, each as a patch, for trials that must find them.

`tests.support.mutation` has how. `seed` shows it in `configs/balancer-trial.yaml`, where one is known.

python -m tests.nodes.balancer.mutants stall --starts 1 --seeds 25
"""

from __future__ import annotations

import sys

from tests.nodes.files.mutants import Mutant
from tests.support.mutation import ROOT, Ground, main

TRIAL = ROOT / "configs" / "balancer-trial.yaml"
UNITS = (
    "tests/nodes/balancer",
    "tests/kernel/test_later.py",
    "tests/kernel/test_take_back.py",
    "-k=not whatever_happens",
    "--ignore=tests/nodes/balancer/test_trials.py",
    "-m=not live",
)
CHANCE = ("tests/nodes/balancer/test_core.py", "-k=whatever_happens")

CALM = ("worker.fails_every=0s", "worker.stalls_every=0s")
"""Workers do as they should."""

BALANCER = "nodes/balancer/"
CORE, ACTOR, WORKERS, QUEUE = (BALANCER + f"{stem}.py" for stem in ("core", "actor", "workers", "queue"))

MUTANTS = (
    # --- what is done twice
    Mutant(
        "who hangs shares what must not be done twice",
        CORE,
        "if request.is_idempotent and request.holders == 1 and not request.has_ended:",
        "if request.holders == 1 and not request.has_ended:",
        1,
    ),
    Mutant(
        "a worker that has failed and is started again had begun nothing",
        ACTOR,
        "            is_begun = not (isinstance(error, ConnectionLost) and not error.sent)\n",
        "            is_begun = isinstance(error, ConnectionLost) and error.sent\n",
    ),
    Mutant(
        "what was sent by a connection that is lost has not come",
        ACTOR,
        "            is_begun = not (isinstance(error, ConnectionLost) and not error.sent)\n",
        "            is_begun = not isinstance(error, ConnectionLost)\n",
    ),
    Mutant(
        "what a full mailbox refuses and what fails is sent again",
        ACTOR,
        "        is_begun = not isinstance(error, Overloaded)\n",
        "        is_begun = False\n",
    ),
    Mutant(
        "what may be done twice is told by its name alone",
        ACTOR,
        "            is_idempotent=message.is_idempotent,\n",
        '            is_idempotent=message.name.startswith("balancer."),\n',
    ),
    # --- what is lost, or ends twice
    Mutant(
        "who is back is who was gone",
        WORKERS,
        "self.all.get(worker.name) is worker",
        "worker.name in self.all",
    ),
    Mutant(
        "who hung at something that was given up hangs for ever",
        CORE,
        "        if worker.held:\n",
        "        if True:\n",
    ),
    Mutant(
        "what is given back waits again, though its asker has gone",
        CORE,
        "        if not (request.has_ended or request.holders or request in self._again):\n",
        "        if not (request.holders or request in self._again):\n",
    ),
    Mutant(
        "what is given back waits again, though another worker has it",
        CORE,
        "        if not (request.has_ended or request.holders or request in self._again):\n",
        "        if not request.has_ended:\n",
    ),
    Mutant(
        "what is given back waits, though it is to be sent again",
        CORE,
        "        if not (request.has_ended or request.holders or request in self._again):\n",
        "        if not (request.has_ended or request.holders):\n",
    ),
    Mutant(
        "a failure is told though another worker has the request",
        CORE,
        "        if request.has_ended or request.holders or request in self._again:\n            return\n",
        "        if request.has_ended:\n            return\n",
    ),
    Mutant(
        "the second answer is one, too",
        CORE,
        "        is_first, request.has_ended = not request.has_ended, True\n",
        "        is_first, request.has_ended = True, True\n",
        1,
    ),
    Mutant(
        "a request that all have failed at waits for somebody new",
        CORE,
        "            elif not self._has_nobody_left(request):\n",
        "            elif True:\n",
    ),
    Mutant(
        "a worker that is back is not used",
        ACTOR,
        "            self._join(self._refs[message.ref.name])\n",
        "",
    ),
    Mutant(
        "who was left alone stays alone",
        CORE,
        "            if worker.ejected_until_ns and worker.ejected_until_ns <= now_ns:\n",
        "            if worker.ejected_until_ns and worker.ejected_until_ns <= 0:\n",
    ),
    Mutant(
        "whoever answers still hangs",
        CORE,
        "        worker.errors_in_a_row = 0\n        self._has_said_something(worker)\n",
        "        worker.errors_in_a_row = 0\n        self.workers.look(worker)\n",
        4,
    ),
    Mutant(
        "a worker that holds what is lost has no room for more",
        CORE,
        "        _, sent_ns = worker.held.pop(request.number)\n",
        "        _, sent_ns = worker.held[request.number] if request.has_ended else worker.held.pop(request.number)\n",
    ),
    Mutant(
        "whoever has gone is counted twice",
        CORE,
        "                request.has_ended = True\n                cancelled += 1\n",
        "                cancelled += 1\n",
        1,
    ),
    Mutant(
        "nobody looks at the time while all workers are busy",
        CORE,
        "            self._held or self.queue.count or",
        "            self.queue.count or",
    ),
    Mutant(
        "a worker that has gone may still be sent something",
        CORE,
        "        self._policy.on_gone(worker)\n        self._health_changed(worker)\n",
        "        self._policy.on_gone(worker)\n        self.workers.health_changed()\n",
    ),
    Mutant(
        "the answer to who has given up counts",
        ACTOR,
        "            if not request.has_ended:\n                request.has_ended = True\n",
        "            if True:\n                request.has_ended = True\n",
        24,
    ),
    Mutant(
        "a worker that has died is not missed",
        ACTOR,
        "        self.services[LINKED].gone(message.ref.name)\n",
        "        pass\n",
    ),
    Mutant(
        "whoever has failed at it may try again",
        CORE,
        "fresh = [worker for worker in self.workers if worker.name not in request.tried]",
        "fresh = list(self.workers)",
    ),
    Mutant(
        "nobody writes down who has failed at it",
        CORE,
        "        request.tried += (worker.name,)\n        if request.has_ended",
        "        if request.has_ended",
    ),
    Mutant(
        "an error is no end",
        CORE,
        "        request.has_ended = True\n        self._ended.append((request, error))\n",
        "        self._ended.append((request, error))\n",
    ),
    Mutant(
        "what is too late ends each time that somebody looks",
        CORE,
        "            if request.has_ended:\n                continue\n            if _is_late(request, now_ns):\n",
        "            if _is_late(request, now_ns):\n",
    ),
    Mutant(
        "what is given back is not counted",
        QUEUE,
        "        self._level(request).appendleft(request)\n        self._counted(request, 1)\n",
        "        self._level(request).appendleft(request)\n",
    ),
    Mutant(
        "a request ends though somebody has it",
        CORE,
        "            elif not request.holders:\n",
        "            else:\n",
    ),
    Mutant(
        "whoever hangs is sent more",
        WORKERS,
        "return not (self.ejected_until_ns or self.is_draining or self.is_stalled)",
        "return not (self.ejected_until_ns or self.is_draining)",
    ),
    Mutant(
        "what has ended is sent again",
        CORE,
        "            if request.has_ended:\n                continue\n            if fresh:",
        "            if fresh:",
    ),
    Mutant(
        "who is back has to be new",
        ACTOR,
        "        if message.ref.name not in self.services[LINKED].workers.all:\n",
        "        if message.ref.name not in self._refs:\n",
    ),
    Mutant(
        "nobody knows what those had who are gone",
        CORE,
        "for worker in (*self.workers.all.values(), *self._leaving):",
        "for worker in self.workers.all.values():",
    ),
    Mutant(
        "only the last who has gone is remembered",
        CORE,
        "[each for each in (*self._leaving, worker) if each.held]",
        "[worker]",
    ),
    Mutant(
        "what is to be sent again is not in progress",
        CORE,
        "        yield from self._again\n",
        "",
        1,
    ),
    Mutant(
        "the second answer is told, too",
        ACTOR,
        "        if service.answered(request, worker, self.now_ns()):\n            self._reply",
        "        if service.answered(request, worker, self.now_ns()) or True:\n            self._reply",
        1,
    ),
    Mutant(
        "whoever gives up gives up what has ended, too",
        CORE,
        "if not request.has_ended and is_meant(request):",
        "if is_meant(request):",
        1,
    ),
    Mutant(
        "what hangs is shared with those who are at something",
        CORE,
        "idle = [worker for worker in self.workers if not worker.held and worker.name not in request.tried]",
        "idle = [worker for worker in self.workers.all.values() if worker.name not in request.tried]",
        1,
    ),
    Mutant(
        "who gives up is not counted",
        ACTOR,
        "self.given_up += sum(",
        "self.given_up += 0 * sum(",
        1,
    ),
    Mutant(
        "a worker is asked for something back that it has answered",
        ACTOR,
        "if worker.host.__class__ is Linked and request.number in worker.host.asks:",
        "if worker.host.__class__ is Linked:",
        1,
    ),
    Mutant(
        "the balancer looks at the time once",
        ACTOR,
        '        """Do nothing: `on_turn_end` follows, and looks at the time."""\n        self._is_ticking = False\n',
        '        """Do nothing: `on_turn_end` follows, and looks at the time."""\n',
    ),
    Mutant(
        "a worker that hangs is not wanted back from what it has",
        CORE,
        "                self._wanted_back.append((request, worker))\n            if request.is_idempotent",
        "                pass\n            if request.is_idempotent",
    ),
)

if __name__ == "__main__":
    main(sys.argv[1:], Ground(TRIAL, MUTANTS, UNITS, CHANCE, CALM))
