"""A share of what the explorer does; all of it is `bin/fuzz paxos/explorer`."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator
from functools import partial
from itertools import permutations
from typing import Any

import pytest

from nodes.paxos.decree import Prepare
from tests.nodes.paxos.explorer import (
    ACCEPTORS,
    PROPOSERS,
    SCOPES,
    Explorer,
    Numbers,
    Scope,
    Violation,
    _hear,
    _take,
    scope_for,
)
from tests.nodes.paxos.mutants import MOODY, MUTANTS, SHALLOW
from tests.support.mutants import Mutant
from zactor.sansio.effects import Effect

pytestmark = pytest.mark.costly

STATES_MAX = 10_000


@pytest.mark.extra
def test_three_ballots_with_majorities_are_right_in_every_state() -> None:
    explorer = Explorer(SCOPES[0])

    assert explorer.run(), "there are no others"
    assert explorer.count > 30_000


@pytest.mark.parametrize("scope", SCOPES[1:4], ids=lambda scope: scope.name)
def test_two_ballots_are_right_in_every_state(scope: Scope) -> None:
    explorer = Explorer(scope._replace(ballots=2))

    assert explorer.run(), "there are no others"
    assert explorer.count > 600


@pytest.mark.extra(but_every=2)
@pytest.mark.parametrize("mutant", [*SHALLOW, *MOODY], ids=lambda mutant: mutant.name)
def test_a_mistake_is_found(mutant: Mutant) -> None:
    with mutant.applied(), pytest.raises(Violation):
        Explorer(scope_for(mutant)).run(STATES_MAX)


def test_a_violation_says_how_it_came_to_that() -> None:
    mutant = next(mutant for mutant in MUTANTS if mutant.name == "a promise is not saved")
    with mutant.applied(), pytest.raises(Violation, match="P2b: p0 is chosen") as caught:
        Explorer(SCOPES[0]).run()

    assert caught.value.steps[0] == "p0 proposes"
    assert [step for step in caught.value.steps if step.count("p1 takes Promise(") == 2], "a quorum at once"
    assert caught.value.steps[-1].startswith("a")


@pytest.mark.parametrize(("ballots", "acceptors"), [(1, 2), (2, 1)])
def test_what_is_left_out_leaves_nothing_out(ballots: int, acceptors: int) -> None:
    """One step after the other, with a name for everybody, comes to no acceptors and no mail that are not covered.

    That holds for two ballots with two acceptors, too; it takes half a minute.
    """
    explorer = Explorer(Scope("tiny", ballots, phase1=acceptors, phase2=1, is_moody=True, acceptors=acceptors))
    assert explorer.run()
    covered = defaultdict(list)
    for (_, _, *roles), mails in explorer._seen.items():
        for requests, *replies in mails:
            for order in permutations(range(acceptors)):
                mail = set(_read(explorer._requests, requests))
                for place, name in zip(order, ACCEPTORS, strict=False):
                    mail |= {(name, *reply) for reply in _read(explorer._replies, replies[place])}
                covered[tuple(roles[place] for place in order)].append(mail)

    states = _step_by_step(explorer)

    assert len(states) > 2 * explorer.count
    for (_, _, *roles), sent in states:
        assert any(sent <= mail for mail in covered[tuple(roles)])


def _read(known: Numbers, bits: int) -> list[Any]:
    return [value for number, value in enumerate(known.values) if bits >> number & 1]


def _step_by_step(explorer: Explorer) -> set[tuple[tuple[int, ...], frozenset[Any]]]:
    """Who everybody is, and what was sent by whom, in all states."""
    cores, scope = explorer.cores, explorer.scope
    names = (*PROPOSERS, *cores.acceptors)
    first = tuple(map(cores.first, names)), frozenset[Any]()
    seen, todo = {first}, [first]
    while todo:
        roles, mail = todo.pop()
        for place, name in enumerate(names):
            for step in _steps(explorer, place, roles[place], mail):
                for after, sends in cores.ends(name, roles[place], step):
                    sent = {(name, send.message) if place < 2 else (name, send.target, send.message) for send in sends}
                    state = (*roles[:place], after, *roles[place + 1 :]), mail | sent
                    ballots = sum(isinstance(each[-1], Prepare) for each in state[1])
                    if state not in seen and ballots <= scope.ballots:
                        seen.add(state)
                        todo.append(state)
    return seen


def _steps(explorer: Explorer, place: int, role: int, mail: frozenset[Any]) -> Iterator[Callable[[Any], list[Effect]]]:
    if place >= 2:
        for source, message in [each for each in mail if len(each) == 2]:
            yield partial(_take, source=source, message=message)
        return
    yield from (step for _, step in explorer.begins(place, role))
    for source, target, message in [each for each in mail if len(each) == 3]:
        if target == PROPOSERS[place]:
            yield _hear(source, message)
