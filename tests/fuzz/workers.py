"""The processes that run seeds.

Each turn of a job gets a new fork with its own temporary folder, so no mutant leaves a trace in another job.
"""

from __future__ import annotations

import gc
import os
import shutil
import signal
import tempfile
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from multiprocessing.connection import Connection, Pipe, wait
from pathlib import Path

from tests.fuzz.campaigns import Order, failed
from tests.fuzz.jobs import SEEDS_ENOUGH, Job, next_job
from zactor.system.own_process import die_with_parent

TURN_S = (2.0, 20.0)
"""The shortest and the longest turn. A fork imports its tests in under a second, and its memory grows with its age."""

ENDING_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


class Worker:
    """A process that runs the orders of one job, with a process group and a temporary folder of its own."""

    def __init__(self, job: Job) -> None:
        self.job = job
        self.order: Order | None = None
        self.order_count = 0
        self.began_s = self.ordered_s = time.monotonic()
        self._folder = Path(tempfile.mkdtemp(prefix="fuzz-"))
        self.connection, theirs = Pipe()
        parent = os.getpid()
        self._pid = os.fork()
        if not self._pid:
            try:
                self._serve(theirs, parent)
            finally:
                os._exit(1)
        theirs.close()

    def give(self, order: Order) -> None:
        self.order = order
        self.order_count += 1
        self.ordered_s = time.monotonic()
        self.job.begin(order)
        with suppress(OSError):  # the process has ended: the next read says so
            self.connection.send(order)

    def end(self) -> None:
        """Kill the process and all that it has started, and remove its files."""
        os.kill(self._pid, signal.SIGKILL)
        with suppress(ProcessLookupError, PermissionError):  # it had no group yet, or nothing lives in it
            os.killpg(self._pid, signal.SIGKILL)
        os.waitpid(self._pid, 0)
        self.connection.close()
        shutil.rmtree(self._folder, ignore_errors=True)

    def _serve(self, connection: Connection, parent: int) -> None:
        """Be the worker. Each answer is a `SeedResult`, or a text if the job cannot run at all."""
        os.setsid()
        die_with_parent(parent)
        for number in ENDING_SIGNALS:
            signal.signal(number, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, ENDING_SIGNALS)
        tempfile.tempdir = os.environ["TMPDIR"] = os.environ["HYPOTHESIS_STORAGE_DIRECTORY"] = str(self._folder)
        errors = self._folder / "errors"
        os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
        os.dup2(os.open(errors, os.O_WRONLY | os.O_CREAT), 2)
        mutant = self.job.mutant
        try:
            with mutant.applied() if mutant else nullcontext():
                self.job.campaign.serve(iter(connection.recv, None), connection.send, mutant)
        except Exception:
            connection.send(errors.read_text(errors="replace") + traceback.format_exc())


class Pool:
    """Gives jobs their turns on some cores."""

    def __init__(self, jobs: Sequence[Job], cores: int, end_s: float) -> None:
        self._jobs = jobs
        self._cores = cores
        self._end_s = end_s
        self._turn_s = max(TURN_S[0], min(TURN_S[1], (end_s - time.monotonic()) * cores / len(jobs)))
        self._workers: list[Worker] = []

    def run(self, on_result: Callable[[], None]) -> None:
        """Run until `end_s`, or until no job has work. Seeds that are unfinished then are dropped."""
        gc.freeze()  # the workers need not look at what is imported
        try:
            while time.monotonic() < self._end_s and self._fill():
                self._wait()
                on_result()
        finally:
            with _uninterrupted():
                for worker in self._workers:
                    worker.end()

    def _fill(self) -> bool:
        """Begin turns on the free cores. Return whether any worker runs."""
        while len(self._workers) < self._cores and (job := next_job(self._jobs)):
            with _uninterrupted():
                self._workers.append(Worker(job))
            self._workers[-1].give(job.wanted())
        return bool(self._workers)

    def _wait(self) -> None:
        due_s = min(self._end_s, *map(_hung_s, self._workers))
        ready = wait([worker.connection for worker in self._workers], max(0.0, due_s - time.monotonic()))
        for worker in list(self._workers):
            if worker.connection in ready:
                self._read(worker)
            elif time.monotonic() >= _hung_s(worker):
                self._lose(worker, "hang", f"no result after {worker.job.campaign.seed_s_max:g} s")

    def _read(self, worker: Worker) -> None:
        job = worker.job
        try:
            answer = worker.connection.recv()
        except (EOFError, OSError):
            self._lose(worker, "crash", "the process ended without a result")
            return
        if isinstance(answer, str):
            job.give_up(worker.order, answer)
            self._end_turn(worker)
            return
        with _uninterrupted():
            job.end(worker.order, answer)
        order = job.wanted()
        turn_s = (
            self._turn_s if worker.order_count < SEEDS_ENOUGH else TURN_S[0]
        )  # quick seeds leave the time to others
        is_over = time.monotonic() - worker.began_s >= turn_s or answer.verdict != "ok"
        if order is None or is_over:
            self._end_turn(worker)
        else:
            worker.give(order)

    def _lose(self, worker: Worker, rule: str, because: str) -> None:
        worker.job.end(worker.order, failed(worker.order.seed, rule, because))
        self._end_turn(worker)

    def _end_turn(self, worker: Worker) -> None:
        with _uninterrupted():
            self._workers.remove(worker)
            worker.end()


def _hung_s(worker: Worker) -> float:
    return worker.ordered_s + worker.job.campaign.seed_s_max


@contextmanager
def _uninterrupted() -> Iterator[None]:
    """Hold Ctrl-C back, so that no worker is lost between its fork and the list, and no result is half counted."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, ENDING_SIGNALS)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
