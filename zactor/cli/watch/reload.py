"""The process that loads one save, with the checks of `restart --changed` and `up`.

Calling both commands in a row would not do. `up` imports the code of all nodes, which is slow, and would change some
nodes before `restart --changed` refuses the others. So the topology's file is read first only if a save needs that, and
all checks come before the first change. `--discard-state` and `--adopt-state` apply only to the launch.
"""

from __future__ import annotations

import contextlib
import importlib
import os
import sys
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import NoReturn

import msgspec

from zactor.cli.apply import change_running, checked_changes, print_outcome
from zactor.cli.commands.topology import check_file_on_hosts
from zactor.cli.common import DEFAULT_TIMEOUT, OK, given_file, loaded, recorded, say, seconds, with_stops
from zactor.cli.environment import check_launcher
from zactor.cli.restart import changed_nodes, check_restart, restart_in_waves
from zactor.cli.watch.orders import REPORT_MARK, ReloadOrder, ReloadReport
from zactor.errors import Refused, UserError, ZactorError
from zactor.home.folders import Home, NotRunning
from zactor.launchers.control import Nodes
from zactor.live.exit import end_after
from zactor.plugins.loaded_code import checksum_of
from zactor.topology.diagnostics import Diagnostics, TopologyError
from zactor.topology.model import Topology, file_and_class, path_in
from zactor.topology.read import composed
from zactor.upgrades.new_code import CodeSurvey, changed_processes, remove_bytecode, survey_code
from zactor.upgrades.state_checks import state_checks
from zactor.upgrades.waves import reached_from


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
        self._checksums: dict[str, int | None] = {}
        self._running = self._home.read_run(lock.run)
        self._timeout_s = seconds(order.timeout or DEFAULT_TIMEOUT)
        self._change_s = self._timeout_s if order.timeout else with_stops(self._timeout_s, self._running)

    def run(self) -> bool:
        """Restart the nodes with changed code, and apply the topology's changes. Return whether all of it succeeded.

        Raises `ZactorError`.
        """
        remove_bytecode(self._order.saved)
        survey = survey_code(self._home, self._timeout_s)
        imported = {path for report in survey.reports.values() for path in report.get("files", ())}
        self._checksums = {path: checksum_of(path) for path in imported.union(self._order.saved)}
        gone = {name for name, state in survey.unknown.items() if state == "gone"}
        survey.unknown = {name: state for name, state in survey.unknown.items() if name not in gone}
        changed = set(changed_nodes(self._running, survey))
        # A Python file that is the topology may have lost a class, which no restart could load.
        may_have_other_nodes = self._running.file.endswith(".py") and self._has_other_nodes()
        if gone or may_have_other_nodes or not all(path.endswith(".py") for path in self._order.saved):
            return self._apply(self._read_file(), changed, survey)
        try:
            check_restart(self._home, self._running, changed, survey, self._timeout_s, is_strict=True)
        except Refused as refusal:
            try:
                wanted = self._read_file()
            except UserError:
                raise refusal from None
            if not self._has_other_instances(wanted):
                raise
            return self._apply(wanted, changed, survey)
        if not changed:
            return True
        if not self._restart(self._running, changed):
            return False
        wanted = self._read_file()  # only now, while the new code answers already
        return not self._has_other_instances(wanted) or self._change(wanted)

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

    def _has_other_nodes(self) -> bool:
        return self._read_file().nodes.keys() != self._running.nodes.keys()

    def _has_other_instances(self, wanted: Topology) -> bool:
        """Return whether `wanted` has new or changed instances, as when new code makes a class durable."""
        nodes = self._running.nodes
        if any(name in nodes and nodes[name].is_workflow != node.is_workflow for name, node in wanted.nodes.items()):
            return True
        running = {each.name: each for process in self._running.processes for each in process.instances}
        return any(running.get(each.name) != each for process in wanted.processes for each in process.instances)

    def _read_file(self) -> Topology:
        given = given_file(Path(self._order.file), self._order.overrides, self._order.http_port)
        wanted = recorded(loaded(given), self._order.record)
        if wanted.name != self._order.name:
            hint = "for another topology, end this command and call it again"
            raise UserError(f"nothing was changed: {self._order.name} runs, and the file names {wanted.name}; {hint}")
        check_file_on_hosts(wanted)
        check_launcher(self._home, self._lock, wanted)
        return wanted

    def _apply(self, wanted: Topology, changed: set[str], survey: CodeSurvey) -> bool:
        """Apply the topology's file, and restart the other instances whose code has changed."""
        if not changed:
            return self._change(wanted)
        planned = checked_changes(wanted, self._home, self._lock, self._timeout_s)
        starting = {each.node for each in planned if each.sign in "+~"}
        changed -= {each.node for each in planned if each.sign == "-"}
        check_restart(self._home, wanted, changed, survey, self._timeout_s, is_strict=True)
        # Receivers get their code before their senders, so that a new message finds its handler.
        receivers = {node for name in starting for node in reached_from(wanted, name.partition("/")[0])}
        first: set[str] = set()
        for process in self._running.processes:
            names = {each.name for each in process.instances}
            if starting.isdisjoint(names) and any(each.node in receivers for each in process.instances):
                first |= names
        if not self._restart(self._running, changed & first):
            return False
        is_applied = self._change(wanted)
        # `up` restarts a node within the process that it shares, and so with old code, which may refuse a new setting.
        running = self._home.read_run(self._lock.run)
        survey = survey_code(self._home, self._timeout_s)
        outdated = changed_processes(survey, running)
        processes = (each for each in running.processes if each.name in outdated)
        rest = [name for each in processes for name in survey.running_in(each, running)]
        if not rest:
            return is_applied
        return self._restart(running, rest) and (is_applied or self._change(wanted))

    def _check_not_saved_again(self) -> None:
        """Raise `Refused` if a file has changed since it was checked, as when an editor saves while the user types."""
        for path, checksum in self._checksums.items():
            if checksum_of(path) != checksum:
                raise Refused(f"{os.path.basename(path)} has changed again meanwhile")

    def _change(self, wanted: Topology) -> bool:
        self._check_not_saved_again()
        return change_running(wanted, self._home, self._lock, self._change_s, loads_code=False) == OK

    def _restart(self, topology: Topology, names: Collection[str]) -> bool:
        if not names:
            return True
        self._check_not_saved_again()
        request = Nodes("restart", tuple(sorted(names)), self._change_s)
        outcome = restart_in_waves(self._home, self._lock, topology, request.nodes, request)
        print_outcome(outcome)
        return not outcome.failed
