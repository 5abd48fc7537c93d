"""Shows releases: the list of `runs --releases`, and the lines of `ps` about code that is not what the files say."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator, Mapping

from zactor.cli.common import print_json, print_table, say
from zactor.deploys.checks.reported_files import changed_files_of
from zactor.deploys.code import kept_code
from zactor.deploys.code.kept_code import DamagedCode
from zactor.deploys.releases.running import checksum_of_file
from zactor.deploys.releases.store import DONE, IN_PROGRESS, Release, ReleaseStore, way_on
from zactor.deploys.rollout.changes import listing
from zactor.kernel.formats.reports import CodeReport
from zactor.live.home.folders import Home, command_name
from zactor.topology.model import Topology


def show_releases(home: Home, *, as_json: bool) -> None:
    """Print the kept releases of a topology, the latest last."""
    releases = ReleaseStore(home, say).releases()
    if as_json:
        for each in releases:
            about = {"release": each.number, "began_ns": each.began_ns, "command": each.command, "nodes": each.nodes}
            about |= {"commit": each.commit or None, "outcome": each.outcome, "because": each.because or None}
            print_json(about | {"back_to": each.restores or None, "zactor": each.zactor})
    elif releases:
        print_table(("RELEASE", "BEGAN", "COMMAND", "NODES", "COMMIT", "OUTCOME"), map(_row, releases))
    else:
        say(f"{home.name} has no releases yet")


def _row(release: Release) -> tuple[object, ...]:
    began = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(release.began_ns / 1e9))
    command = release.command + (f" (to {release.restores})" if release.restores else "")
    outcome = release.outcome + (f": {release.because}" if release.because else "")
    return release.number, began, command, listing(release.nodes) or "-", release.commit or "-", outcome


def release_lines(home: Home, running: Topology, reports: Mapping[str, CodeReport]) -> Iterator[str]:
    """Yield a line for an unfinished release, for damaged code, and for files that differ from what runs."""
    store = ReleaseStore(home, say)
    latest = store.latest()
    if latest is None:
        return
    if latest.outcome == IN_PROGRESS:
        yield f"release {latest.number} is in progress"
    elif latest.outcome != DONE:
        because = f" ({latest.because})" if latest.because else ""
        yield f"release {latest.number} has stopped halfway{because}; {way_on(latest)}"
    changed = changed_files_of(running.processes, reports)
    behind = [name for each in running.processes if changed[each.name] for name in each.instance_names]
    if behind and latest.outcome != DONE:
        yield f"other code than that of the files runs in {listing(behind)}"
    names = {name for files in changed.values() for name in files}
    differing = []
    for process in {each.code: each for each in running.processes}.values():
        try:
            code = store.code_of(process)
        except DamagedCode as problem:
            yield str(problem)
            continue
        paths = () if code is None else [path for path in code.files if _read(path) != code.content_of(path)]
        differing.append(set(paths))
    # A file that no process has imported yet counts, unless a later restart has accepted it.
    names.update(map(os.path.basename, set.intersection(*differing) if differing else ()))
    if latest.file_checksum is not None and checksum_of_file(running) != latest.file_checksum:
        names.add(os.path.basename(running.file))
    if names:
        yield (
            f"the files differ from the running code: {listing(sorted(names))}; deploy them with: {command_name()} up "
            "--code"
        )


def _read(path: str) -> bytes | None:
    try:
        return kept_code.read_bytes(path)
    except OSError:
        return None
