"""Bugs that somebody could put into PTP, for `bin/fuzz clocks/ptp`."""

from __future__ import annotations

from tests.support.mutants import Mutant

ACTOR, CLOCK, DELAY, FOREIGN = (
    f"nodes/ptp/{stem}.py" for stem in ("actor", "ordinary_clock", "delay", "foreign_master")
)

MUTANTS = (
    # --- a new grandmaster
    Mutant(
        "whoever leads is right",
        ACTOR,
        "            return guess_ns, max(guess_ns - bounds.earliest, bounds.latest - guess_ns)\n",
        "            return guess_ns, 0\n",
    ),
    Mutant(
        "who leads has no doubts himself",
        ACTOR,
        "            self._publish(self._steering or Steering(left_ns, ",
        "            self._publish(Steering(left_ns, ",
    ),
    Mutant(
        "of another master all is believed that was guessed of the last one",
        ACTOR,
        "parent.source\n            self._estimator = Estimator()",
        "parent.source\n            self._estimator = Estimator(self._estimator.frequency)",
    ),
    # --- who leads
    Mutant(
        "where nobody leads a slave does",
        CLOCK,
        "        if self.defaults.is_slave_only:\n"
        "            self.silences += 1\n"
        "            self.parent = None\n"
        '            self.state = "LISTENING"\n'
        "            return [self._receipt_timer(None)]\n",
        "",
    ),
    Mutant(
        "an Announce of a lower number is an old one",
        FOREIGN,
        "        was_silent = last is not None",
        "        if last is not None and announce.sequence <= last.announce.sequence:\n"
        '            return "an old Announce"\n'
        "        was_silent = last is not None",
    ),
    # --- how it is measured
    Mutant(
        "an answer belongs to the last question",
        DELAY,
        "        if message.sequence != self._open_sequence or sync is None:\n",
        "        if self._open_sequence is None or sync is None:\n",
    ),
    Mutant(
        "every answer was asked for",
        DELAY,
        "        if message.sequence != self._open_sequence",
        "        assert self._open_sequence is not None\n        if message.sequence != self._open_sequence",
    ),
    Mutant(
        "who was asked will answer",
        DELAY,
        "        return self._t3_ns == 0 or ",
        "        return self._t3_ns == 0 or self._open_sequence is None and ",
    ),
    Mutant(
        "a question of a lower number was answered before",
        CLOCK,
        "        response = DelayResp(\n",
        "        if message.sequence <= self._sequences.get(source, 0):\n"
        "            return []\n"
        "        self._sequences[source] = message.sequence\n"
        "        response = DelayResp(\n",
    ),
    # --- what is known
    Mutant(
        "a machine that starts has the right time",
        ACTOR,
        "        self._do(self._core.start())\n",
        "        raw_ns = self.clock.raw_ns()\n"
        "        time_ns, _ = self._time_and_bound_ns(raw_ns)\n"
        "        self._publish(Steering(raw_ns, time_ns, time_ns, time_ns, 0, self._fresh_ns()))\n"
        "        self._do(self._core.start())\n",
    ),
    Mutant(
        "the truth is within six deviations of the guess",
        ACTOR,
        "        return Steering(raw_ns, time_ns, earliest_ns, latest_ns, ",
        "        most_ns = 6 * self._estimator.deviation_at(raw_ns)\n"
        "        return Steering(raw_ns, time_ns, time_ns - most_ns, time_ns + most_ns, ",
    ),
    Mutant(
        "a slave is wrong by half of the way at most",
        ACTOR,
        "        return Steering(raw_ns, time_ns, earliest_ns, latest_ns, ",
        "        most_ns = exchange.delay_ns // 2\n"
        "        return Steering(raw_ns, time_ns, time_ns - most_ns, time_ns + most_ns, ",
    ),
)
