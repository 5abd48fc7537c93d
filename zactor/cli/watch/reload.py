"""The process that loads one save, as `up --code` does.

`--discard-state` and `--adopt-state` apply only to the launch.
"""

from __future__ import annotations

import contextlib
import importlib
import os
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NoReturn

import msgspec

from zactor.cli.commands.topology import check_file_on_hosts
from zactor.cli.common import DEFAULT_TIMEOUT, OK, given_file, recorded, say, seconds, with_stops
from zactor.cli.deploys.arguments import of_files
from zactor.cli.deploys.deploying import Deploy
from zactor.deploys.checks.new_code import remove_bytecode, survey_code
from zactor.deploys.checks.state_checks import state_checks
from zactor.deploys.planning.releasing import ReleaseCommand
from zactor.deploys.watch.orders import REPORT_MARK, ReloadOrder, ReloadReport
from zactor.errors import Refused, UserError, ZactorError
from zactor.live.home.folders import Home, NotRunning
from zactor.live.interpreter.exit import end_after
from zactor.topology.diagnostics import Diagnostics, TopologyError
from zactor.topology.model import file_and_class, path_in
from zactor.topology.read import composed


def main(*, has_durable_nodes: bool = False) -> NoReturn:
    """Wait for a `ReloadOrder` on standard input, and load its saved files into the running topology."""
    if has_durable_nodes:
        state_checks().preload()  # now, while nobody waits for it
    end_after(_serve)


def _serve() -> None:
    content = sys.stdin.buffer.read()
    if not content:  # the watcher has ended
        return
    importlib.invalidate_caches()
    order = msgspec.json.decode(content, type=ReloadOrder)
    is_loaded = False
    files: set[str] = set()
    try:
        is_loaded = not order.saved or _Reload(order).run()
    except TopologyError as problem:
        print(problem)
    except (ZactorError, OSError) as problem:
        say(str(problem))
    with contextlib.suppress(ZactorError, OSError):  # the watcher keeps the files that it knows
        files.update(_Reload(order).files())
    sys.stdout.flush()
    sys.stdout.buffer.write(REPORT_MARK + msgspec.json.encode(ReloadReport(is_loaded, tuple(files))) + b"\n")


class _Reload:
    def __init__(self, order: ReloadOrder) -> None:
        self._order = order
        self._home = Home(Path(order.home), order.name)
        lock = self._home.running()
        if lock is None:
            raise NotRunning(f"{order.name} is not running")
        self._lock = lock
        self._running = self._home.read_run(lock.run)

    def run(self) -> bool:
        """Deploy the present files, and return whether all of that succeeded. Raises `ZactorError`."""
        order = self._order
        began_ns = time.time_ns()
        remove_bytecode(order.saved)
        try:
            given = given_file(Path(order.file), order.overrides, order.http_port)
            wanted = of_files(msgspec.structs.replace(given, is_rehearsal=self._home.is_rehearsal), began_ns)
        except TopologyError as problem:
            print(problem)
            raise Refused("nothing was changed") from None
        topology = wanted.topology = recorded(wanted.topology, order.record)
        if topology.name != order.name:
            hint = "to use the new name, stop this command and run it again"
            raise UserError(
                f"nothing was changed: the topology's name in the file is now {topology.name}, "
                f"but it was started as {order.name}; {hint}"
            )
        check_file_on_hosts(topology)
        timeout_s = seconds(order.timeout or DEFAULT_TIMEOUT)
        if not order.timeout:
            timeout_s = with_stops(timeout_s, self._running)
        return (
            Deploy(ReleaseCommand(self._home, self._lock, "up --watch", timeout_s, say), wanted).run(is_quiet=True)
            == OK
        )

    def files(self) -> Iterator[str]:
        """Yield the files that the topology and its processes have read."""
        yield str(file_and_class(Path(self._order.file))[0])
        yield from self._running.secret_sources
        survey = survey_code(self._home)
        imported: set[str] = set()
        for process in self._running.processes:
            yield from (str(path_in(self._running.folder, name)) for layer in process.env for name in layer.files)
            if not process.host:
                imported.update(survey.reports.get(process.name, {}).get("files", ()))
        yield from imported  # this includes files that do not exist yet, but would hide a module
        for folder in set(map(os.path.dirname, imported)):  # new code may have failed on a neighbour of those files
            yield from map(str, Path(folder).glob("[!.]*.py"))
        given = given_file(Path(self._order.file), self._order.overrides)
        report = Diagnostics(str(given.path), given.text)
        composed(given.text, given.path, given.overrides, report)
        yield from filter(os.path.isfile, report.sources)
