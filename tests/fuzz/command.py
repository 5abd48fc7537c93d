"""The command line of `bin/fuzz`."""

from __future__ import annotations

import argparse
import math
import random
import re
import signal
import sys
import textwrap
import time
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

from tests.fuzz import report
from tests.fuzz.campaigns import Campaign
from tests.fuzz.jobs import SEEDS_MAX, CampaignJob, Failure, Hunt, Job, UnitCheck, shuffled
from tests.fuzz.ledger import Ledger
from tests.fuzz.workers import ENDING_SIGNALS, Pool
from tests.support.mutants import ROOT
from zactor.system.own_process import usable_cores

FAILED, INTERRUPTED = 1, 130

FRESH_SEEDS = range(10**6, 10**9)
"""A run begins at one of these seeds, and goes on from there."""

ABOUT = f"""\
Runs campaigns with fresh seeds, on all cores. The campaign with the fewest seeds gets the next turn, and the runs of
one commit add up. The summary names each campaign with too few seeds. With --mutants, it hunts mutants instead.
A run fails for a seed that is wrong or does not count, and for a mark or a mutant that {SEEDS_MAX} seeds have missed.
Each failure comes with the command that repeats it. See tests/fuzz/README.md."""


def main(words: Sequence[str], campaigns: Sequence[Campaign], checkout: Path = ROOT) -> int:
    """Run the command with these campaigns, which test the code in `checkout`. Return its exit code."""
    began_s = time.monotonic()
    parser = _parser(campaigns)
    asked = parser.parse_intermixed_args(words)
    if asked.minutes is None and asked.seeds is None:
        parser.error("say how long to run: --minutes N")
    if asked.units and asked.mutants is None and not asked.no_mutants:
        asked.mutants = ""
    for name in asked.subjects:
        if not any(_is_named(each, [name]) for each in campaigns):
            parser.error(f"there is no subject {name!r}\n\n{parser.epilog}")
    seeds = asked.seeds or FRESH_SEEDS[random.randrange(len(FRESH_SEEDS) // 2) :]
    jobs = _jobs([each for each in campaigns if _is_named(each, asked.subjects)], seeds, asked)
    if not jobs:
        parser.error(f"no mutant of these subjects has {asked.mutants!r} in its name")
    _print([f"seeds from {seeds.start} on, {asked.jobs} at a time"])
    end_s = began_s + 60 * (asked.minutes or math.inf)
    if asked.mutants is None:
        is_interrupted = _run_campaigns(jobs, asked, end_s, Ledger(checkout))
    else:
        is_interrupted = _run(jobs, asked.jobs, end_s, lambda: None)
    _print(report.summary(jobs))
    if is_interrupted:
        return INTERRUPTED
    return FAILED if any(job.failures for job in jobs) or not report.has_results(jobs) else 0


def _parser(campaigns: Sequence[Campaign]) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        "bin/fuzz",
        usage="bin/fuzz --minutes N [SUBJECT ...] [OPTIONS]",
        description=ABOUT,
        epilog=_subjects_text(campaigns),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("subjects", nargs="*", metavar="SUBJECT", help="a subject, or SUBJECT/PART; default: all")
    add("--minutes", type=_minutes, metavar="N", help="end after so long")
    add("--seeds", type=_seeds, metavar="A..B", help="run and report only these seeds, or one")
    only = parser.add_mutually_exclusive_group().add_argument
    only("--mutants", nargs="?", const="", metavar="TEXT", help="hunt mutants: all, or those with this in their names")
    only("--no-mutants", action="store_true", help="run campaigns, as is the default")
    add("--units", action="store_true", help="hunt mutants, and run the unit tests with each: up to minutes for each")
    add("-j", dest="jobs", type=_count, default=usable_cores(), metavar="N", help="seeds at a time; default: all cores")
    return parser


def _subjects_text(campaigns: Sequence[Campaign]) -> str:
    lines = ["subjects, and their parts:"]
    for subject in dict.fromkeys(each.subject for each in campaigns):
        parts = ", ".join(each.name.partition("/")[2] for each in campaigns if each.subject == subject)
        lines += textwrap.wrap(f"  {subject:<12} {parts}", report.WIDTH, subsequent_indent=" " * 15)
    return "\n".join(lines)


def _minutes(text: str) -> float:
    if not re.fullmatch(r"[0-9]*\.?[0-9]+", text) or not float(text):
        raise argparse.ArgumentTypeError(f"expected a number above 0, such as 10 or 0.5, not {text!r}")
    return float(text)


def _count(text: str) -> int:
    if not re.fullmatch(r"[1-9][0-9]*", text):
        raise argparse.ArgumentTypeError(f"expected a whole number above 0, not {text!r}")
    return int(text)


def _seeds(text: str) -> range:
    matched = re.fullmatch(r"([0-9]{1,18})(?:\.\.([0-9]{1,18}))?", text)
    seeds = matched and range(int(matched[1]), int(matched[2] or matched[1]) + 1)
    if not seeds:
        raise argparse.ArgumentTypeError(f"expected a seed such as 17, or a range such as 1..20, not {text!r}")
    return seeds


def _is_named(campaign: Campaign, names: Sequence[str]) -> bool:
    return not names or campaign.subject in names or campaign.name in names


def _jobs(campaigns: Sequence[Campaign], seeds: range, asked: argparse.Namespace) -> list[Job]:
    text = asked.mutants
    if text is None:
        return [CampaignJob(campaign, seeds) for campaign in campaigns]
    jobs: list[Job] = []
    is_whole_name = any(mutant.name == text for each in campaigns for mutant in each.mutants)
    for campaign in campaigns:
        for mutant in campaign.mutants:
            if mutant.name == text or (text in mutant.name and not is_whole_name):
                jobs.append(Hunt(campaign, seeds, mutant))
                if asked.units and campaign.units:
                    jobs.append(UnitCheck(campaign, mutant))
    return jobs


def _run_campaigns(jobs: Sequence[Job], asked: argparse.Namespace, end_s: float, ledger: Ledger) -> bool:
    """Run campaigns, and store their results. Without `--seeds`, those of other runs of the commit count, too."""
    by_name = {job.campaign.name: job for job in jobs if isinstance(job, CampaignJob)}

    def count_other_runs() -> None:
        for record in () if asked.seeds else ledger.read():
            if record.campaign in by_name:
                by_name[record.campaign].add(record)

    for job in by_name.values():
        job.store = ledger.add
    lack = ledger.lack
    _print([f"this run counts by itself, since {lack}" if lack else f"the runs of this commit add up in {ledger.path}"])
    is_interrupted = _run(jobs, asked.jobs, end_s, count_other_runs)
    ledger.write()
    if ledger.lack != lack:
        _print([f"the last seeds of this run are not stored, since {ledger.lack}", ""])
    return is_interrupted


def _run(jobs: Sequence[Job], cores: int, end_s: float, count_other_runs: Callable[[], None]) -> bool:
    """Run the jobs, and print each failure as it comes. Return whether a signal has ended the run."""
    shown: set[Failure] = set()

    def show_failures() -> None:
        count_other_runs()
        for failure in (each for job in jobs for each in job.failures if each not in shown):
            shown.add(failure)
            _print(report.failure_lines(failure))

    for number in ENDING_SIGNALS:
        if number != signal.SIGHUP or signal.getsignal(number) is not signal.SIG_IGN:  # `nohup` ignores that one
            signal.signal(number, signal.default_int_handler)
    try:
        _print([""])
        show_failures()
        for campaign in {type(job.campaign): job.campaign for job in jobs}.values():
            campaign.prepare()
        Pool(shuffled(jobs, random.Random()), cores, end_s).run(show_failures)
    except KeyboardInterrupt:
        return True
    return False


def _print(lines: Iterable[str]) -> None:
    sys.stdout.writelines(f"{line}\n" for line in lines)
    sys.stdout.flush()
