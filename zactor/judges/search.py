"""The search for an order: a sequence of all calls that a model allows.

The number of possible orders grows exponentially with the number of overlapping calls. This is the depth-first search
of Wing and Gong (1993), which remembers the configurations that it has seen (Lowe 2017). The calls are put into
*chains*, and the calls of a chain are done in their order. A *configuration* is the position in every chain, with the
model's state. An *optional* call has no end, and may never have happened.

Six rules keep the number of configurations small:

1. A read is done as soon as it is possible: any order that goes on from here can have the read first.
2. An optional call is left out if it changes nothing. It is also left out if, without it, the next call gets the same
answer and leads to the same state. If there is any order, an order with the fewest calls keeps this rule. The
configuration without the call is searched, too, so the remembered configurations do not depend on this rule.
3. A state is not left while a call still has to read the state, and no call can bring the state back. This makes
clusters of a write and its reads, as in Gibbons and Korach 1997. The rule needs a model with `states`.
4. Optional calls that do the same form one chain, so the call that may start first is used first.
5. A configuration is dropped if an earlier configuration had the same state and the same required calls, and used only
a subset of its optional calls.
6. The search uses facts about single calls that follow from all answers together: see `zactor.judges.deductions`.

The search uses no recursion, and pauses after each slice of steps, so that several searches can take turns.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Callable, Collection, Generator, Hashable, Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from functools import partial
from itertools import accumulate, pairwise
from typing import Any, NamedTuple

from zactor.errors import UserError
from zactor.judges.history import Call
from zactor.topology.plugins import registry

NEVER = 1 << 62
"""A timestamp that is later than all others.

It serves as the end time (`SearchItem.end`) of a call whose outcome is unknown, for example after a timeout.
"""

SLICE_STEPS = 1_000
"""The number of calls that a search tries between two pauses."""

LEAST_MAX = 32
"""The most sets of optional calls that rule 5 remembers and compares, for one state and one set of required calls."""

_NOTHING = object()

States = Callable[[Call], tuple[Any, ...] | None]
"""A function that returns the only state that a read can have seen, or all states to which a write can lead.

A write that changes nothing does not count as leading to a state. The result is None if the model does not know.
"""


Guard = Callable[[Any, AbstractSet[int]], bool]
"""A function that returns whether one call may be done now, given the state and the ids of the calls done so far."""


class CallFacts(NamedTuple):
    """Optional hints that make the check of a test's recorded calls faster. A model's method `shown` returns them.

    The checker searches for an order of the calls that explains all their answers. It builds that order one call at a
    time. The hints let the checker try fewer orders.

    Two fields are collections of call ids:

    - `contrary`: calls whose answers contradict each other. If there are any, the search fails at once.
    - `absent`: calls that the checker can skip, because their outcome is unknown and no valid order needs them.

    The other fields are dicts, whose keys are call ids:

    - `guards[id]` is a function that returns whether this call may come next. Its arguments are the model's current
      state, and the ids of the calls that are already in the order.
    - `needs[id]` is the state in which the model must be just before this write.
    - `makes[id]` lists the states that this write can produce. List only states that some call has observed. For this
      write, the checker uses your list instead of the model's method `states`.
    - `alike[id]` is another `Call` with the same visible effect. The checker uses it in place of the recorded call.
    """

    contrary: Sequence[int] = ()
    absent: Collection[int] = ()
    guards: Mapping[int, Guard] = {}
    needs: Mapping[int, Any] = {}
    makes: Mapping[int, tuple[Any, ...]] = {}
    alike: Mapping[int, Call] = {}


NOTHING_SHOWN = CallFacts()


class SearchItem(NamedTuple):
    """A recorded call, together with the interval in which it can have taken effect.

    The checker searches for a valid order of these items. Besides `call`, an item has these fields:

    - `id` is the id of the call's `Operation`.
    - `start` is the earliest time at which the call can have taken effect.
    - `end` is the latest such time, or `NEVER` if the call may not have happened at all.
    - `only_reads` is true if the call never changes the state.

    Each start time and end time is unique among all items, except for two special values. Several items may have
    `end=NEVER`. Several items may also have `start=-1`, which is earlier than all other times.
    """

    id: int
    call: Call
    start: int
    end: int
    only_reads: bool = False


_END_OF_CHAIN = SearchItem(-1, Call(""), NEVER, NEVER)

_Move = tuple[int, Any]
"""A possible step of the search: the index of the chain whose next call is done, and the state after that call."""


def chains(items: Iterable[tuple[Hashable, SearchItem]], *, ordered: bool) -> list[list[SearchItem]]:
    """Group calls into chains: lists whose calls the search for an order takes strictly one after another.

    `items` are pairs of a client and a call, sorted by the starts of the calls. Required calls share
    a chain if they do not overlap. Optional calls that do the same share a chain (rule 4). Without `ordered`, each
    client has its own chains of both sorts, since another client's call may have to wait.
    """
    found: dict[Hashable, list[list[SearchItem]]] = {}
    for client, item in items:
        if item.end == NEVER:
            group = (item.call,) if ordered or item.start < 0 else (item.call, client)
            (only_chain,) = found.setdefault(group, [[]])
            only_chain.append(item)
            continue
        begun = found.setdefault((None if ordered else client, None), [])
        chain = next((each for each in begun if each[-1].end < item.start), None)
        if chain is None:
            begun.append([item])
        else:
            chain.append(item)
    return [chain for begun in found.values() for chain in begun]


def waiting(items: Iterable[tuple[Hashable, SearchItem]]) -> dict[int, Guard]:
    """Return guards that keep each client's order: a call waits for the calls that its client had finished before.

    If the required calls of a client never overlap, they need no guard, since their chain keeps the order.
    """
    by_client: dict[Hashable, list[SearchItem]] = {}
    for client, item in items:
        by_client.setdefault(client, []).append(item)
    guards: dict[int, Guard] = {}
    for own in by_client.values():
        finished = [item for item in own if item.end != NEVER]
        overlap = any(one.end > other.start for one, other in pairwise(finished))
        optional = [item for item in own if item.end == NEVER]
        after = after_those_ended(finished)
        guards.update((item.id, after(item.start)) for item in (own if overlap else optional))
    return guards


def after_those_ended(items: Iterable[SearchItem]) -> Callable[[int], Guard]:
    """Return a function that makes the guard for a time: all of these calls that end before that time are done."""
    by_end = sorted(items, key=lambda item: item.end)
    ends = [item.end for item in by_end]
    latest_starts = list(accumulate((item.start for item in by_end), max, initial=-1))

    def after(time: int) -> Guard:
        count = bisect_left(ends, time)
        # A call that ended before the latest call began is done before the latest call anyway.
        first = bisect_right(ends, latest_starts[count])
        return partial(_are_done, frozenset(item.id for item in by_end[first:count]))

    return after


def _are_done(wanted: AbstractSet[int], _state: Any, done: AbstractSet[int]) -> bool:
    return wanted <= done


class LinearizationSearch:
    """A depth-first search for an order of calls that a model allows. `run` carries the search out.

    With `ordered`, a call that ends before another starts is done first. Without it, only chains and guards constrain
    the order. `steps` counts the calls that the search has tried.
    """

    steps = 0

    def __init__(
        self,
        chains: Sequence[Sequence[SearchItem]],
        initial: Any,
        step: Callable[[Any, Call], tuple[bool, Any]],
        *,
        ordered: bool,
        states: States | None = None,
        shown: CallFacts = NOTHING_SHOWN,
    ) -> None:
        self._chains = [(*chain, _END_OF_CHAIN) for chain in chains]  # so a finished chain has a head, too
        self._step = step
        self._ordered = ordered

        # The configuration. The next call of each chain is its *head*.
        self._state = initial
        self._positions = [0] * len(chains)
        self._heads = [chain[0] for chain in self._chains]
        self._starts = [head.start for head in self._heads]
        self._ends = [head.end for head in self._heads]
        self._weights = _weights(self._chains)
        self._progress = 0  # all positions as one number: see `_weights`
        self._required_left = len([item for item in self._items() if item.end != NEVER])
        # For each call done: its chain, and the state, `_before_optional` and untried moves to restore on the way back.
        self._path: list[tuple[int, Any, Any, list[_Move]]] = []

        # Rule 2.
        self._before_optional: Any = _NOTHING  # the state before the last call, if that call was optional

        # Rule 3.
        self._read: dict[int, Any] = dict(shown.needs)  # by call: the state that the call needs
        self._made: dict[int, tuple[Any, ...]] = dict(shown.makes)  # by call: the states to which the call can lead
        self._readers: Counter[Any] = Counter()  # by state: the remaining calls that need the state
        self._makers: Counter[Any] = Counter()  # by state: the remaining calls that can lead to the state
        self._knows_states = states is not None and self._count_states(states)

        # Rule 5.
        self._bits = _bits(self._chains)
        self._has_optional = any(self._bits)
        self._required_progress = 0  # as `_progress`, without the chains of optional calls
        self._used = 0  # one bit for each optional call that is done
        self._used_before: dict[tuple[int, Any], list[int]] = {}  # by `_required_progress` and state

        # Rule 6.
        self._contrary = shown.contrary
        self._guards = shown.guards
        self._needs = shown.needs
        self._done: set[int] = set()  # kept only if there are guards

        # The furthest point of the search, for `blocked`.
        self._horizon = -1  # the earliest end among the heads there
        self._blocked_id = -1  # the call with that end
        self._blocked_state: Any = _NOTHING  # the state there, if rule 3 forbade leaving the state

    def assert_invariants(self) -> None:
        """Assert the rules that hold whenever `run` yields or has ended."""
        places = list(zip(self._chains, self._positions, strict=True))
        done = [item for chain, position in places for item in chain[:position]]
        left = [item for chain, position in places for item in chain[position:-1]]
        assert len(self._path) == len(done), "the path has a step for each call that is done"
        assert self._ends == [chain[position].end for chain, position in places], "each head is the next call"
        assert self._required_left == sum(1 for item in left if item.end != NEVER), "the required calls are counted"
        weighted = zip(self._weights, self._positions, strict=True)
        assert self._progress == sum(weight * position for weight, position in weighted), "one number has all positions"
        if self._guards:
            assert self._done == {item.id for item in done}, "the guards see the calls that are done"
        if self._knows_states:
            assert self._readers.total() == sum(1 for item in left if item.id in self._read), "the readers are counted"
            made_count = sum(len(self._made.get(item.id, ())) for item in left)
            assert self._makers.total() == made_count, "the calls that can lead to a state are counted"

    def _count_states(self, states: States) -> bool:
        """Count, for each state of the model, the calls that read it and the calls that produce it.

        Return False if the model does not know for some call.
        """
        for item in self._items():
            try:
                found = self._made[item.id] if item.id in self._made else states(item.call)
            except Exception as error:
                raise blame(error, item.call) from error
            if found is None:
                self._readers.clear()  # without readers, `_moves` never applies rule 3
                return False
            if item.only_reads:
                (self._read[item.id],) = found
            else:
                self._made[item.id] = found
                self._makers.update(found)
            if item.id in self._read:
                self._readers[self._read[item.id]] += 1
        return True

    def _items(self) -> list[SearchItem]:
        return [item for chain in self._chains for item in chain[:-1]]

    def order(self) -> list[int]:
        """Return the ids of the operations in the order that was found, or in the order that is being tried."""
        positions = [0] * len(self._chains)
        ids = []
        for index, *_ in self._path:
            chain = self._chains[index]
            ids.append(chain[positions[index]].id)
            positions[index] += 1
        return ids

    def blocked(self) -> list[int]:
        """Return the ids of the operations at which the search got no further. A counterexample begins with these."""
        if self._contrary:
            return [*self._contrary]
        if self._blocked_state is _NOTHING:
            return [self._blocked_id]
        readers = [item for item in self._items() if self._read.get(item.id, _NOTHING) == self._blocked_state]
        last_reader = max(readers, key=lambda item: (item.end, item.id))
        return [last_reader.id, self._blocked_id]

    def run(self) -> Generator[None, None, bool]:
        """Search for an order, and yield every `SLICE_STEPS` steps.

        Return whether there is an order. Raises `UserError` for a bad model.
        """
        if self._contrary:
            return False
        seen: set[tuple[int, Any]] = set()
        path = self._path
        moves = self._moves() if self._required_left else []
        pause = SLICE_STEPS
        while self._required_left:
            if self.steps >= pause:
                yield
                pause = self.steps + SLICE_STEPS
            if moves:
                index, state = moves.pop()
                configuration = (self._progress + self._weights[index], state)
                try:
                    if configuration in seen:
                        continue
                except TypeError as error:  # the model's state has no hash
                    raise blame(error, self._heads[index].call, self._state) from error
                seen.add(configuration)
                if self._has_optional and self._is_needless(index, state):
                    continue
                path.append((index, self._state, self._before_optional, moves))
                self._before_optional = self._state if self._ends[index] == NEVER else _NOTHING
                self._state = state
                self._advance(index, 1)
                moves = self._moves()
            elif path:
                index, self._state, self._before_optional, moves = path.pop()
                self._advance(index, -1)
            else:
                return False
        return True

    def _is_needless(self, index: int, state: Any) -> bool:
        """Return whether the search has reached the same state before with a subset of the optional calls (rule 5).

        If not, remember this state with its optional calls.
        """
        used = self._used
        required_progress = self._required_progress
        if self._bits[index]:
            used |= self._bits[index] << self._positions[index]
        else:
            required_progress += self._weights[index]
        used_before = self._used_before.setdefault((required_progress, state), [])
        if any(not other & ~used for other in used_before):  # `other` is a subset of `used`
            return True
        if len(used_before) < LEAST_MAX:
            used_before.append(used)
        return False

    def _advance(self, index: int, by: int) -> None:
        """Count the next call of a chain as done (`by` is 1), or undo the last call of the chain (`by` is -1)."""
        chain = self._chains[index]
        position = self._positions[index] + by
        done_position = position - 1 if by > 0 else position
        done = chain[done_position]
        self._positions[index] = position
        self._progress += by * self._weights[index]
        if self._bits[index]:
            self._used ^= self._bits[index] << done_position
        else:
            self._required_progress += by * self._weights[index]
        if self._guards:
            if by > 0:
                self._done.add(done.id)
            else:
                self._done.discard(done.id)
        if done.end != NEVER:
            self._required_left -= by
        if self._knows_states:
            if done.id in self._read:
                self._readers[self._read[done.id]] -= by
            for state in self._made.get(done.id, ()):
                self._makers[state] -= by
        head = chain[position]
        self._heads[index] = head
        self._starts[index] = head.start
        self._ends[index] = head.end

    def _moves(self) -> list[_Move]:
        """Return the calls that the model allows next, each as its chain and the new state. The best guess is last."""
        ends = self._ends
        state = self._state
        before = self._before_optional
        horizon = min(ends)  # a call that starts later has to wait for the call that ends here
        must_stay = self._readers[state] > 0 and self._makers[state] == 0  # rule 3
        if horizon > self._horizon:
            self._horizon = horizon
            self._blocked_id = self._heads[ends.index(horizon)].id
            self._blocked_state = state if must_stay else _NOTHING
        if not self._ordered:
            horizon = NEVER
        candidates = [index for index, start in enumerate(self._starts) if start < horizon]
        self.steps += len(candidates)
        # The call that was answered first probably happened first. Optional calls come last.
        candidates.sort(key=ends.__getitem__)
        step = self._step
        moves = []
        for index in candidates:
            head = self._heads[index]
            guard = self._guards.get(head.id)
            if guard is not None and not guard(state, self._done):
                continue
            needs = self._needs.get(head.id, _NOTHING)
            if needs is not _NOTHING and needs != state:
                continue
            try:
                fits, after = step(state, head.call)
                if not fits:
                    continue
                if before is not _NOTHING and _leads_to(step(before, head.call), after):
                    continue  # rule 2: the last call was optional, and this call does not need it
            except Exception as error:
                raise blame(error, head.call, state) from error
            if head.only_reads:
                return [(index, state)]  # rule 1
            if after != state:
                # A write with `needs` is itself counted as a reader of the state, and must not wait for itself.
                is_last_reader = needs is not _NOTHING and self._readers[state] == 1
                if not must_stay or is_last_reader:
                    moves.append((index, after))
            elif head.end != NEVER:  # rule 2: only a required call is done without an effect
                moves.append((index, after))
        moves.reverse()
        return moves


def _weights(chains: Sequence[Sequence[SearchItem]]) -> list[int]:
    """Return a factor for each chain of calls, so that the sum of position times factor identifies all positions."""
    weights = []
    weight = 1
    for chain in chains:
        weights.append(weight)
        weight *= len(chain)  # with `_END_OF_CHAIN`, the length is the number of possible positions
    return weights


def _bits(chains: Sequence[Sequence[SearchItem]]) -> list[int]:
    """Number the calls that need not have happened, for a bit set.

    Return for each chain the bit of its first call, or 0 for a chain of required calls.
    """
    bits = []
    bit = 1
    for chain in chains:
        count = len(chain) - 1  # without `_END_OF_CHAIN`
        if count and chain[0].end == NEVER:
            bits.append(bit)
            bit <<= count
        else:
            bits.append(0)
    return bits


def _leads_to(outcome: tuple[bool, Any], state: Any) -> bool:
    fits, after = outcome
    return fits and bool(after == state)


def blame(error: Exception, call: Call, state: Any = _NOTHING) -> UserError:
    """Return a `UserError` for an exception of a model. The text names the call, the state and the model's line."""
    if isinstance(error, UserError):
        return error
    when = "" if state is _NOTHING else f" in state {state!r}"
    what = f"{registry.place_of(error)}{type(error).__name__}: {error}"
    return UserError(f"the model failed at '{call}'{when}: {what}. Is this the right model for the history?")


class Turns(NamedTuple):
    """The result of `take_turns`.

    `refuted` names the search that found that there is no order, or is None. `unfinished` names the searches that had
    not ended. `steps` counts the steps of all searches.
    """

    refuted: Hashable | None
    unfinished: list[Hashable]
    steps: int


def take_turns(searches: Mapping[Hashable, LinearizationSearch], steps_max: int) -> Turns:
    """Run the searches in turn, a slice each, until one search fails, all succeed, or `steps_max` steps are used."""
    running = {name: search.run() for name, search in searches.items()}
    refuted = None
    while running and refuted is None and _steps(searches) < steps_max:
        for name, run in list(running.items()):
            try:
                next(run)
            except StopIteration as ended:
                del running[name]
                if not ended.value:
                    refuted = name
                    break
    return Turns(refuted, list(running), _steps(searches))


def _steps(searches: Mapping[Hashable, LinearizationSearch]) -> int:
    return sum(search.steps for search in searches.values())
