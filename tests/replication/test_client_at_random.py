"""Whatever the group answers, a change has the outcome that the client reports, and is never applied twice."""

# ruff: noqa: F811 - parameters name the imported fixtures

from __future__ import annotations

from collections import Counter
from random import Random

import pytest

from tests.replication.lone_client import (
    GIVE_UP_S,
    NOBODY,
    caller,  # noqa: F401 - a fixture
    client,  # noqa: F401 - a fixture
    new,  # noqa: F401 - a fixture
)
from tests.replication.scripted import HELD, Pending, ScriptedCaller
from zactor.errors import ConnectionLost, Failure, OutcomeUnknown, Overloaded, Unhandled
from zactor.replication.clients.client import PAUSE_S, Mark
from zactor.replication.messages import (
    Deposed,
    NoSpace,
    NotLeader,
    OpenSession,
    OutOfWindow,
    Query,
    SessionExpired,
    Submit,
)

STEPS = 60
WAITS_S = (0.0, PAUSE_S / 2, PAUSE_S, GIVE_UP_S / 4, GIVE_UP_S / 2, GIVE_UP_S)

DENIALS = (NOBODY, NotLeader("b leads", "b"), Overloaded("busy"), ConnectionLost("no connection", "not sent"))
"""The answers to a request that the group has not handled."""

DOUBTS = (HELD, ConnectionLost("cut off"), Deposed("no leader any more", ""))
"""The answers to a request that the group handles at once, later or never. `HELD` ends in a timeout."""


class Session:
    def __init__(self) -> None:
        self.acknowledged_below = 1
        self.answered: set[int] = set()


class PlayedGroup:
    """Answers at random. `applied` counts how often each change was applied. The answer to a change is its body."""

    def __init__(self, caller: ScriptedCaller, random: Random, session: int) -> None:
        self.applied: Counter[bytes] = Counter()
        self.sessions = {session: Session()}
        self._caller = caller
        self._random = random
        self._last_session = session
        self._outage: tuple[object, ...] = ()
        self._outage_end_ns = 0

    def begin_outage(self) -> None:
        self._outage = self._random.choice([(NOBODY,), DENIALS, DENIALS, DOUBTS, DENIALS + DOUBTS])
        self._outage_end_ns = self._caller.now_ns() + int(self._random.uniform(0.5, 3) * GIVE_UP_S * 1e9)

    def answer(self, ask: Pending) -> object:
        self._caller.asked.clear()  # its limit is meant for shorter tests
        answer = self._choose(ask.message)
        if answer is HELD or self._random.random() < 0.5:
            return answer
        self._caller.sleep(self._random.uniform(0, 2 * PAUSE_S)).add_done_callback(lambda _over: ask.end(answer))
        return HELD

    def _choose(self, message: object) -> object:
        random = self._random
        if self._caller.now_ns() < self._outage_end_ns:
            failure = random.choice(self._outage)
        elif random.random() < 0.3:
            failure = random.choice((*DENIALS, *DOUBTS, NoSpace("the disks are full"), Unhandled("no replica")))
        else:
            return self._handle(message)
        if failure in DOUBTS and random.random() < 0.5:
            self._caller.sleep(random.choice(WAITS_S)).add_done_callback(lambda _over: self._handle(message))
        return failure

    def _handle(self, message: object) -> object:
        if isinstance(message, Submit):
            return self._apply(message)
        if isinstance(message, OpenSession):
            self._last_session += 1
            self.sessions[self._last_session] = Session()
            return self._last_session
        return b"%d" % self.applied.total() if isinstance(message, Query) else None  # no term has begun

    def _apply(self, submit: Submit) -> object:
        session = self.sessions.get(submit.session)
        if session is None:
            return SessionExpired("the session has ended")
        below = min(submit.acknowledged_below, submit.sequence)
        session.acknowledged_below = max(session.acknowledged_below, below)
        if submit.sequence < session.acknowledged_below:
            return OutOfWindow("the answer was acknowledged")
        if submit.sequence not in session.answered:
            session.answered.add(submit.sequence)
            self.applied.update(submit.bodies)
        return submit.bodies


@pytest.mark.parametrize("seed", range(20, 28))
def test_each_change_has_the_outcome_that_the_client_reports(caller, client, seed):
    random = Random(seed)
    group = PlayedGroup(caller, random, client.number)
    caller.rule = group.answer
    begun = {}  # the changes that nobody awaits yet, by body
    tasks = {}
    marks = []

    for step in range(STEPS):
        match random.choices(["begin", "await", "wait", "mark", "close", "outage", "expire"], [5, 8, 6, 1, 2, 2, 1])[0]:
            case "begin":
                for place in range(random.randint(1, 3)):
                    body = b"%d.%d" % (step, place)
                    begun[body] = client.submit(body)
            case "await" if begun:
                body = random.choice(list(begun))
                tasks[body] = caller.start(begun.pop(body))
            case "wait":
                caller.run(random.choice(WAITS_S))
            case "mark":
                marks.append(Mark(client, b"", int))
            case "close" if marks:
                marks.pop(random.randrange(len(marks))).close()
            case "outage":
                group.begin_outage()
            case "expire":
                group.sessions.clear()
    tasks |= {body: caller.start(change) for body, change in begun.items()}
    caller.run(100 * GIVE_UP_S)

    for body, task in tasks.items():
        assert task.done(), f"{body} still waits"
        if isinstance(task.value, OutcomeUnknown):
            assert group.applied[body] <= 1, f"{body} was applied twice"
        elif isinstance(task.value, Failure):
            assert group.applied[body] == 0, f"{body} was applied in spite of {task.value!r}"
        else:
            assert (task.value, group.applied[body]) == (body, 1)
