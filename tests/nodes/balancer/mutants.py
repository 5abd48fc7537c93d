"""Bugs that somebody could put into the balancer, for `bin/fuzz balancer`."""

from __future__ import annotations

from tests.support.mutants import Mutant

BALANCER = "nodes/balancer/"
CORE, ACTOR, LINKED, WORKERS, QUEUE = (
    f"{BALANCER}{each}.py" for each in ("core", "actor", "linked", "workers", "queue")
)
BACKLOG = f"{BALANCER}backlog.py"
POOL = f"{BALANCER}pool.py"

MUTANTS = (
    # --- what is done twice
    Mutant(
        "a hanging worker's order is shared",
        CORE,
        "if request.is_idempotent and request.holders == 1 and not (",
        "if request.holders == 1 and not (",
        may_survive=True,
    ),
    Mutant(
        "a worker that restarts has begun nothing",
        LINKED,
        "is_begun = not (isinstance(error, ConnectionLost) and not error.sent)",
        "is_begun = isinstance(error, ConnectionLost) and error.sent",
        may_survive=True,
    ),
    Mutant(
        "a request on a lost connection has not arrived",
        LINKED,
        "is_begun = not (isinstance(error, ConnectionLost) and not error.sent)",
        "is_begun = not isinstance(error, ConnectionLost)",
    ),
    Mutant(
        "a request that fails is always sent again",
        LINKED,
        "is_begun = not isinstance(error, Overloaded)",
        "is_begun = False",
    ),
    Mutant(
        "each request is idempotent",
        ACTOR,
        "request.is_idempotent = message.is_idempotent",
        "request.is_idempotent = True",
    ),
    # --- what is lost, or ends twice
    Mutant(
        "a worker that is back is taken for the one that was gone",
        WORKERS,
        "self.all.get(worker.name) is worker",
        "worker.name in self.all",
        may_survive=True,
    ),
    Mutant(
        "a worker that hung at a cancelled request hangs for ever",
        POOL,
        "        if worker.held:\n",
        "        if True:\n",
        may_survive=True,
    ),
    Mutant(
        "a request that is given back waits again, though its client has gone",
        CORE,
        "if not (request.has_ended or request.holders):",
        "if not request.holders:",
    ),
    Mutant(
        "a request that is given back waits again, though another worker has it",
        CORE,
        "if not (request.has_ended or request.holders):",
        "if not request.has_ended:",
        may_survive=True,
    ),
    Mutant(
        "a failure is reported though another worker has the request",
        CORE,
        "if request.has_ended or request.holders:",
        "if request.has_ended:",
        may_survive=True,
    ),
    Mutant(
        "the second answer counts, too",
        POOL,
        "now_ns, load)\n        if request.has_ended:\n            return False\n",
        "now_ns, load)\n",
    ),
    Mutant(
        "a request that all have failed at waits for a new worker",
        CORE,
        "elif self._have_all_failed(request):",
        "elif False:",
        may_survive=True,
    ),
    Mutant(
        "a worker that is back is not used",
        LINKED,
        "if linked is not None and linked.is_down:",
        "if linked is not None and not linked.is_down:",
    ),
    Mutant("an ejection never ends", POOL, "worker.ejected_until_ns <= now_ns or", "worker.ejected_until_ns <= 0 or"),
    Mutant(
        "a worker that answers still hangs",
        POOL,
        "else -1\n        worker.errors_in_a_row = 0\n        self._on_response(worker)\n",
        "else -1\n        worker.errors_in_a_row = 0\n        self.workers.look(worker)\n",
        may_survive=True,
    ),
    Mutant(
        "a request that has ended keeps its place",
        POOL,
        "worker.held.pop(request.number)\n        request.holders -= 1\n",
        "worker.held[request.number] if request.has_ended else worker.held.pop(request.number)\n"
        "        request.holders -= 1\n",
    ),
    Mutant(
        "the time is not checked while all workers are busy",
        CORE,
        "self.pool.held_count or self.waiting or",
        "self.waiting or",
        may_survive=True,
    ),
    Mutant(
        "a worker that has gone still gets requests",
        POOL,
        "        self._wake(worker)\n        self._on_health_changed(worker)\n",
        "        self._wake(worker)\n        self.workers.health_changed()\n",
    ),
    Mutant(
        "a timeout ends a request that has ended",
        LINKED,
        "            if queue.withdraw(request):\n",
        "            if queue.withdraw(request) or True:\n",
        may_survive=True,
    ),
    Mutant(
        "a worker that has died is not missed",
        LINKED,
        "            queue.gone(linked.ref.name)\n",
        "            pass\n",
    ),
    Mutant(
        "a worker that has failed at a request gets it again",
        CORE,
        "available = [worker for worker in self.workers if _may_retry_at(worker, request, now_ns)]",
        "available = list(self.workers)",
        may_survive=True,
    ),
    Mutant("a failure at a request is not noted", CORE, "request.tried += (worker.name,)", "pass", may_survive=True),
    Mutant(
        "an error is no end",
        CORE,
        "        self.withdraw(request)\n        self.decisions.ended",
        "        self.backlog._queue_of(request).take(request)\n        self.decisions.ended",
    ),
    Mutant(
        "a request that is given back is not counted",
        QUEUE,
        "        self.count += 1\n        self.size += request.size\n",
        "",
        may_survive=True,
    ),
    Mutant(
        "a hanging worker gets more",
        WORKERS,
        "return self.is_parallel or not self.is_stalled",
        "return True",
        may_survive=True,
    ),
    Mutant(
        "the requests of workers that are gone are forgotten",
        CORE,
        "for worker in self.pool.holders():",
        "for worker in self.workers.all.values():",
    ),
    Mutant(
        "only the last worker that has gone is remembered",
        POOL,
        "[each for each in (*self.leaving, worker) if each.held]",
        "[worker]",
        may_survive=True,
    ),
    Mutant(
        "a retry does not count as waiting",
        BACKLOG,
        "*self.tasks, *self.retries.values(), *",
        "*self.tasks, *",
    ),
    Mutant(
        "a hanging request is shared with busy workers",
        CORE,
        "idle = [worker for worker in self.workers if not worker.held and worker.name not in excluded]",
        "idle = [worker for worker in self.workers.all.values() if worker.name not in excluded]",
    ),
    Mutant(
        "the balancer checks the time once",
        ACTOR,
        'checks the time."""\n        self._is_ticking = False\n',
        'checks the time."""\n',
    ),
    Mutant(
        "a hanging worker is not asked to give requests back",
        CORE,
        "        self.decisions.want_back(worker, requests[1:])\n",
        "",
        may_survive=True,
    ),
    # --- pools: cancellation
    Mutant("pool: a cancelled request is not counted", ACTOR, "            self.given_up += 1\n", ""),
    Mutant(
        "pool: a cancelled retry is still sent",
        BACKLOG,
        "del self.retries[request.number]",
        "pass",
    ),
    Mutant(
        "pool: only the last holder of a request is told to cancel",
        POOL,
        "is_only = request.holders == 1 and request.number in last.held",
        "is_only = True",
    ),
    Mutant(
        "pool: a worker that restarts is not told to cancel",
        CORE,
        "        if request.holders:\n            self.pool.cancel_at_holders(request)\n        else",
        "        if request.holders:\n            if request.worker not in self.pool.leaving:\n"
        "                self.pool.cancel_at_holders(request)\n        else",
        may_survive=True,
    ),
    Mutant(
        "pool: a cancellation in the queue forgets the tasks of map",
        BACKLOG,
        "else:\n            self._queue_of(request).take(request)",
        "else:\n            self.queue.take(request)",
    ),
    Mutant(
        "pool: a handler outlives its caller if the request was sent again",
        LINKED,
        "if ask is not None and request.has_ended:",
        "if ask is not None and request.has_ended and not request.tried:",
    ),
    # --- pools: places and batches
    Mutant(
        "pool: a worker that restarts has all its places again",
        POOL,
        "if host is not None and each.host is host",
        "if False",
        may_survive=True,
    ),
    Mutant(
        "pool: a worker that is back still counts as leaving",
        POOL,
        "            self.leaving.remove(worker)\n",
        "",
        may_survive=True,
    ),
    Mutant(
        "pool: a retry needs no free place",
        CORE,
        "available = [worker for worker in self.workers if",
        "available = [worker for worker in self.workers.well(self._rng) if",
    ),
    Mutant(
        "pool: a failed batch is sent again",
        CORE,
        "may_repeat = not is_begun or (",
        "may_repeat = not is_begun or worker.batch > 0 or (",
    ),
    Mutant(
        "pool: a report from before a worker went down counts",
        LINKED,
        "        if epoch != linked.epoch:\n            return\n",
        "",
        may_survive=True,
    ),
    Mutant(
        "pool: the timer of a query outlives its epoch",
        LINKED,
        "        if linked is not None and linked.epoch == timer.epoch:\n            self._query(linked, timer.epoch,",
        "        if linked is not None:\n            self._query(linked, linked.epoch,",
    ),
    Mutant(
        "pool: a query that times out is not repeated",
        LINKED,
        "        else:\n            self._actor.after(",
        "        elif not isinstance(error, AskTimeout):\n            self._actor.after(",
        may_survive=True,
    ),
    # --- pools: changes of replicas
    Mutant(
        "pool: a removed worker stays in its queues",
        LINKED,
        "            self._actor.unwatch(linked.ref)\n            self._leave(linked)\n",
        "            self._actor.unwatch(linked.ref)\n",
        may_survive=True,
    ),
    Mutant(
        "pool: an added worker is not watched",
        LINKED,
        "                self._actor.watch(ref)\n",
        "                if len(self.queues) == 1:\n                    self._actor.watch(ref)\n",
    ),
    Mutant(
        "pool: a worker that is back has forgotten its drain",
        LINKED,
        "        if linked.is_draining or queue.workers.all[name].is_draining:\n",
        "        if queue.workers.all[name].is_draining:\n",
        may_survive=True,
    ),
    Mutant(
        "pool: a drain covers only the shared queue",
        LINKED,
        "            for queue in self.queues.values():\n                queue.drain(",
        "            for queue in list(self.queues.values())[:-1] or [self.rest]:\n                queue.drain(",
    ),
    Mutant(
        "pool: a worker that is gone is drained in its queues",
        LINKED,
        "        if linked.capacity is not None:\n            for queue",
        "        if True:\n            for queue",
    ),
    Mutant(
        "pool: the notice of a removed worker is taken",
        LINKED,
        "        linked = self.all.get(notice.ref.name)\n",
        "        linked = self.all[notice.ref.name]\n",
        may_survive=True,
    ),
    # --- bursts, and jobs that nobody waits for
    Mutant(
        "burst: a balancer goes on waiting for a reader that is lost",
        "zactor/kernel/delivery/backlogs.py",
        "                self._decide_on_bulk()\n            self._resume(link.process)\n",
        "                self._decide_on_bulk()\n            else:\n                self._resume(link.process)\n",
    ),
    Mutant(
        "burst: a deferred request whose caller has gone stays",
        BACKLOG,
        "del self.deferred[request.number]",
        "pass",
    ),
    Mutant(
        "jobs: one on a connection that ends is dropped without a word",
        "zactor/kernel/asking/asks.py",
        "        if error is not None:\n            unheard(",
        '        if error is not None and "connection" not in str(error):\n            unheard(',
    ),
    Mutant(
        "jobs: one behind a gap in the frames is dropped without a word",
        "zactor/kernel/asking/jobs.py",
        "    if not mail.id:  #",
        '    if not mail.id or "lost on the way" in str(error):  #',
    ),
    Mutant(
        "jobs: one that was given back can be shed",
        CORE,
        "        if not (request.has_ended or request.holders):\n            self.backlog.put_back(request)\n",
        "        if not (request.has_ended or request.holders):\n            request.is_patient = request.is_task\n"
        "            self.backlog.put_back(request)\n",
        may_survive=True,
    ),
)

SLIPS = (
    Mutant(
        "a restart forgets a drain",
        f"{BALANCER}drains.py",
        "if not self.is_saving:",
        "if False:",
    ),
)
"""Found where an operator drains workers."""

FAILING = (
    Mutant("a worker that fails never rests", POOL, "if not self._policy._chooses_by_load:", "if True:"),
    Mutant(
        "a refusal is a fast answer",
        LINKED,
        "request.service.refused(request",
        "request.service.answered(request",
    ),
)
"""Found where most workers fail."""

STORM = (
    Mutant(
        "a request is sent however late it will be",
        CORE,
        "now_ns < pool.lateness.demotes_until_ns",
        "False",
    ),
)
"""Found where callers try again."""
