"""Says what a run must have seen and done, from its code and from what the outside world has noted. No zactor here.

The rule: a run has exactly the results and effects of the version that has ended it, as if no other had ever run. Only
`patched` and `new_arguments` leave a choice, and only for what an older version has done. Races and timeouts are judged
by the times at which callers have sent something and got their answers.
"""

from __future__ import annotations

import itertools
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from tests.stateful.workflows.deploys.outside import Attempt, answer_to
from tests.stateful.workflows.deploys.programs import FUNCTIONS, Code, Command

SLACK_NS = 2_000_000
"""The hybrid clock of a run rounds its times."""


class Wrong(Exception):
    """A run has a result or an effect that its code does not mean. `rule` says which promise is broken."""

    def __init__(self, rule: str, because: str) -> None:
        super().__init__(f"{rule}: {because}")
        self.rule = rule


class Span(NamedTuple):
    first_ns: int
    last_ns: int

    def overlaps(self, other: Span) -> bool:
        return self.first_ns <= other.last_ns and other.first_ns <= self.last_ns


@dataclass
class RunFacts:
    """What is known of one run from outside. `signals` has the time from the sending of each one to its answer."""

    key: str
    first_version: int
    signals: dict[str, Span] = field(default_factory=dict)
    cancelled_ns: int | None = None
    parked_for: str = ""
    status: str = ""
    error: str = ""
    result: Any = None
    receipt: Any = None
    attempts: list[Attempt] = field(default_factory=list)
    notes: Counter[int] = field(default_factory=Counter)


def price_of(run: str, signal: str) -> int:
    return 100 * int(run) + len(signal)


class RunJudge:
    """Goes through the code of one run. `marks` counts the cases that were met.

    `two_leaders` are the times in which a copy may not know that another copy has taken over.
    """

    def __init__(
        self, facts: RunFacts, versions: Sequence[Code], two_leaders: Sequence[Span], marks: Counter[str]
    ) -> None:
        self._two_leaders = two_leaders
        self._facts = facts
        self._versions = versions
        self._marks = marks
        self._code = versions[-1]
        self._steps: Counter[tuple[str, Any]] = Counter()
        self._losers: Counter[tuple[str, Any]] = Counter()  # steps of lost races, which may not have begun
        self._notes: Counter[int] = Counter()

    def judge(self, entries_max: int) -> None:
        """Raise `Wrong`."""
        facts = self._facts
        self._marks[f"a run is {facts.status}"] += 1
        if facts.parked_for:
            self._marks["a limit parks a run"] += 1
            is_long = facts.key.endswith("1") and any(code.repeats >= entries_max for code in self._versions)
            if not (is_long and facts.parked_for.startswith("HistoryFull")):
                self._fail("end", f"it was parked: {facts.parked_for}")
        if facts.status == "done":
            self._judge_result()
            return
        if facts.status == "cancelled":
            self._judge_cancellation()
        elif facts.status != "refused" or not any(map(self._is_declined, self._unawaited())):
            self._fail("end", f"it is {facts.status}: {facts.error}")
        else:
            names = [f"{code.name('Declined')}: declined" for code in self._versions]
            self._expect("end", "its error", facts.error, *names)
        self._judge_part()

    def _unawaited(self) -> list[Command]:
        return [each for each in self._versions[0].tree.walk() if each.sort == "unawaited"]

    def _is_declined(self, step: Command) -> bool:
        return answer_to(step.subject, self._facts.key, step.amount, step.tip)[1]

    def _fail(self, rule: str, because: str) -> None:
        raise Wrong(rule, f"run {self._facts.key}: {because}")

    def _expect(self, rule: str, what: str, found: Any, *allowed: Any) -> None:
        if found not in allowed:
            self._fail(rule, f"{what} is {found!r}, and the code means {' or '.join(map(repr, allowed))}")

    def _made_steps(self) -> Counter[tuple[str, Any]]:
        """The steps that the service has seen, one for each idempotency key."""
        return Counter({each.key: (each.function, each.amount) for each in self._facts.attempts}.values())

    # --- a run that is done
    def _judge_result(self) -> None:
        facts = self._facts
        if facts.cancelled_ns is not None and not self._unawaited():  # else its code may have ended already
            self._fail("cancellation", "it is done, although it was cancelled while it ran")
        self._code = self._versions[facts.result["version"]]
        if facts.result["version"] != facts.first_version:
            self._marks["new code ends a run of old code"] += 1
        self._expect("value", "its first message", facts.result["rush"], True)
        self._expect("arguments", "its list of items", facts.result["items"], ["tea"])
        self._expect("value", "the receipt in its result", facts.receipt, _receipt(self._versions[-1], 7))
        self._follow(self._code.tree)
        made = self._made_steps()
        if self._steps - made or made - self._steps - self._losers:
            missing, more = self._steps - made, made - self._steps - self._losers
            self._fail("effects", f"steps that are missing: {[*missing]}; that are too many: {[*more]}")
        self._expect("effects", "what it has told the ledger", facts.notes, self._notes)

    def _follow(self, command: Command) -> None:
        seen = self._facts.result.get(command.label)
        match command.sort:
            case "sequence" | "gather":
                for part in command.parts:
                    self._follow(part)
            case "patched":
                self._marks[f"patched is {seen}"] += 1
                if not seen and self._facts.first_version > 0:
                    self._fail("way", "it began with the new code, and `patched` is False")
                self._follow(command.parts[0 if seen else 1])
            case "step":
                self._step(command, seen)
            case "unawaited":
                self._steps[command.subject, command.amount] += 1
                self._expect("end", "whether its unawaited step is declined", self._is_declined(command), False)
            case "race" if seen[0] == 0:
                self._step(command, seen[1])
            case "race":
                self._losers[command.subject, command.amount] += 1
            case "regions":
                self._loop(command, seen, self._code.regions, self._code.fee)
            case "repeat":
                count = self._code.repeats if self._facts.key.endswith("1") else 1
                if any(each[0] == "another error" for each in seen):
                    self._fail("limit", f"its loop has caught an error, and left out steps: {seen[-1]}")
                self._loop(command, seen, range(1000, 1000 + count), 0)
            case "ask" | "tell":
                self._notes[command.amount] += 1
                self._expect(
                    "result", f"answer {command.label}", seen, 2 * command.amount if command.sort == "ask" else None
                )
            case "receive":
                self._receive(command, *seen)

    def _loop(self, command: Command, seen: list[Any], amounts: Iterable[Any], tip: int) -> None:
        for amount, one in itertools.zip_longest(amounts, seen):
            self._step(Command("step", command.label, subject=FUNCTIONS[2], amount=amount, tip=tip), one)

    def _step(self, step: Command, seen: Any) -> None:
        self._steps[step.subject, step.amount] += 1
        given = {
            each.tip for each in self._facts.attempts if (each.function, each.amount) == (step.subject, step.amount)
        }
        allowed = []
        for tip in {step.tip, step.old_tip} & given:
            cents, is_declined = answer_to(step.subject, self._facts.key, step.amount, tip)
            allowed.append([*(["declined"] if is_declined else []), *_receipt(self._code, cents)])
        self._expect("result", f"the outcome of step {step.label}, {step.subject}({step.amount})", seen, *allowed)

    def _receive(self, command: Command, began_ns: int, price: int | None) -> None:
        sent = self._facts.signals.get(command.subject)
        due_ns = began_ns + int(command.seconds * 1e9)
        allowed: list[int | None] = []
        if sent is not None and sent.first_ns <= due_ns + SLACK_NS:
            allowed.append(price_of(self._facts.key, command.subject))
        if sent is None or sent.last_ns >= due_ns - SLACK_NS:
            allowed.append(None)
        if sent is not None and len(allowed) == 1:
            self._marks["a signal is late" if price is None else "a signal is in time"] += 1
        rule = "value" if price == 0 else "order"
        self._expect(rule, f"the signal {command.subject}, sent in {sent} and due at {due_ns},", price, *allowed)

    # --- a run that has made only a part of its way
    def _judge_cancellation(self) -> None:
        facts = self._facts
        if facts.cancelled_ns is None:
            self._fail("cancellation", "nobody has cancelled it")
        self._expect(
            "cancellation", "the number of its compensations", (facts.notes[0], self._made_steps()["undo", 0]), (1, 1)
        )
        unaware = [each.last_ns for each in self._two_leaders if each.first_ns <= facts.cancelled_ns]
        known_ns = max([facts.cancelled_ns, *unaware])
        for each in facts.attempts:
            if each.function != "undo" and each.at_ns > known_ns:
                self._fail("cancellation", f"{each} began after the cancellation at {facts.cancelled_ns}")

    def _judge_part(self) -> None:
        """No step is made more often than some version has it."""
        most: Counter[tuple[str, Any]] = Counter({("undo", 0): 1})
        for code in self._versions:
            sorts = ("step", "race", "unawaited")
            steps = Counter((each.subject, each.amount) for each in code.tree.walk() if each.sort in sorts)
            steps.update((FUNCTIONS[2], amount) for amount in (*code.regions, *range(1000, 1000 + code.repeats)))
            most |= steps
        if more := self._made_steps() - most:
            self._fail("effects", f"steps that are too many: {[*more]}")


def _receipt(code: Code, cents: int) -> list[Any]:
    return [cents if code.cents_type == "int" else str(cents), True, 3]


def judge_attempts(
    attempts: Iterable[Attempt],
    excuses: Sequence[Span],
    stop_timeout_s: float,
    may_change_tip: bool,
    marks: Counter[str],
) -> None:
    """Raise `Wrong` unless all attempts under one key are the same call, and one is repeated only with an excuse.

    `excuses` are the times of faults that can lose an attempt. An orderly stop is none, but for steps that outlast it.
    """
    by_key: defaultdict[str, list[Attempt]] = defaultdict(list)
    for each in attempts:
        if each.items != ("tea",):
            raise Wrong("arguments", f"{each} has got what another attempt did to its arguments")
        by_key[each.key].append(each)
    for before, after in itertools.chain(*map(itertools.pairwise, by_key.values())):
        is_same_call = (before.function, before.run, before.amount) == (after.function, after.run, after.amount)
        if not is_same_call or (before.tip != after.tip and not may_change_tip):
            raise Wrong("key", f"two calls share a key: {before} and {after}")
        if before.has_failed:
            continue
        if any(Span(before.at_ns, after.at_ns).overlaps(each) for each in excuses):
            marks["a fault repeats a step"] += 1
        elif before.takes_s > stop_timeout_s:
            marks["a stop cuts a slow step"] += 1
        else:
            raise Wrong("stop", f"a step was made twice without a fault: {before}, and again at {after.at_ns}")
