"""Mistakes that somebody could make with masters and slaves, each as a patch, for trials that must find them.

`tests.support.mutation` has how. `seed` shows it in `configs/trials/ptp-trial.yaml`, where one is known.

python -m tests.nodes.ptp.mutants grandmaster --starts 1 --seeds 25
"""

from __future__ import annotations

import sys

from tests.nodes.files.mutants import Mutant
from tests.support.mutation import ROOT, Ground, main

TRIAL = ROOT / "configs" / "trials" / "ptp-trial.yaml"
UNITS = (
    "tests/nodes/ptp",
    "tests/clocks/test_estimator.py",
    "tests/clocks/test_clock.py",
    "--ignore=tests/nodes/ptp/test_trials.py",
    "-m=not live",
)

ACTOR, CLOCK, DELAY, FOREIGN = (
    f"nodes/ptp/{stem}.py" for stem in ("actor", "ordinary_clock", "delay", "foreign_master")
)

MUTANTS = (
    # --- a new grandmaster
    Mutant(
        "whoever leads is right",
        ACTOR,
        "            return guess, max(guess - known.earliest, known.latest - guess)\n",
        "            return guess, 0\n",
        127,
    ),
    Mutant(
        "who leads has no doubts himself",
        ACTOR,
        "            self._show(self._steering or Steering(left_ns, ",
        "            self._show(Steering(left_ns, ",
        2,
    ),
    Mutant(
        "of another master all is believed that was guessed of the last one",
        ACTOR,
        "parent.source, Estimator()",
        "parent.source, Estimator(self._estimator.frequency)",
        seed=91,
    ),
    # --- who leads
    Mutant(
        "where nobody leads a slave does",
        CLOCK,
        "        if self.defaults.is_slave_only:\n"
        "            self.silences += 1\n"
        '            self.parent, self.state = None, "LISTENING"\n'
        "            return [SetTimer(RECEIPT, self._receipt_timeout_ns(self.parent))]\n",
        "",
        3,
    ),
    Mutant(
        "an Announce of a lower number is an old one",
        FOREIGN,
        "        is_rare = bool(received)",
        "        if heard and announce.sequence <= heard[-1][1].sequence:\n"
        '            return "an old Announce"\n'
        "        is_rare = bool(received)",
        3,
    ),
    # --- how it is measured
    Mutant(
        "an answer belongs to the last question",
        DELAY,
        "        if self._asked is None or self._asked[0] != message.sequence or self._told is None:\n",
        "        if self._asked is None or self._told is None:\n",
        9,
    ),
    Mutant(
        "every answer was asked for",
        DELAY,
        "        if self._asked is None or self._asked[0]",
        "        assert self._asked is not None\n        if self._asked[0]",
        16,
    ),
    Mutant(
        "who was asked will answer",
        DELAY,
        "        return self._asked_ns == 0 or ",
        "        return self._asked_ns == 0 or self._asked is None and ",
        20,
    ),
    Mutant(
        "a question of a lower number was answered before",
        CLOCK,
        "        answer = DelayResp(\n",
        "        if message.sequence <= self._sequences.get(source, 0):\n"
        "            return []\n"
        "        self._sequences[source] = message.sequence\n"
        "        answer = DelayResp(\n",
        9,
    ),
    # --- what is known
    Mutant(
        "a machine that starts has the right time",
        ACTOR,
        "        self._do(self._core.start())\n",
        "        raw_ns = self.clock.raw_ns()\n"
        "        time_ns, _ = self._time_ns(raw_ns)\n"
        "        self._show(Steering(raw_ns, time_ns, time_ns, time_ns, 0, self._fresh_ns()))\n"
        "        self._do(self._core.start())\n",
        1,
    ),
    Mutant(
        "the truth is within six deviations of the guess",
        ACTOR,
        "        times = (time_ns, raw_ns + lowest, raw_ns + highest)\n",
        "        most_ns = 6 * self._estimator.deviation_at(raw_ns)\n"
        "        times = (time_ns, time_ns - most_ns, time_ns + most_ns)\n",
        1,
    ),
    Mutant(
        "a slave is wrong by half of the way at most",
        ACTOR,
        "        times = (time_ns, raw_ns + lowest, raw_ns + highest)\n",
        "        most_ns = exchange.delay_ns // 2\n        times = (time_ns, time_ns - most_ns, time_ns + most_ns)\n",
    ),
)


if __name__ == "__main__":
    main(sys.argv[1:], Ground(TRIAL, MUTANTS, UNITS, ()))
