"""`doctor`: checks whether this computer has what topologies need, and says how to fix each problem.

Where it can, a check tries the real thing: it binds a socket, maps a file, reads the clock. A finding is `ok`; `note`,
if everything works but may surprise; or `wrong`, which makes the exit code 1.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated

import typer

from zactor.cli.common import FAILED, DirOption, JsonOption, print_json, print_table
from zactor.launchers.doctor import CHECKS, Finding, nearest_folder, self_test_findings
from zactor.live.home.folders import command_name
from zactor.system.support import IS_LINUX, SYSTEM_NAME, require_linux_or_macos

app = typer.Typer()


@app.command()
def doctor(
    self_test: Annotated[
        bool, typer.Option("--self-test", help="Also try the system calls, and run a small topology.")
    ] = False,
    as_json: JsonOption = False,
    folder: DirOption = None,
) -> None:
    """Check what zactor needs on this computer, and say how to fix each problem."""
    findings = [finding for check in CHECKS for finding in check(nearest_folder(folder))]
    if self_test:
        require_linux_or_macos()
        findings += self_test_findings(nearest_folder(folder))
    elif not IS_LINUX:
        text = f"the tests of zactor have not yet run on {SYSTEM_NAME}"
        findings.append(Finding("system", "note", text, f"try it here: {command_name()} doctor --self-test"))
    wrong = sum(finding.state == "wrong" for finding in findings)
    if as_json:
        for finding in findings:
            print_json(finding)
    else:
        print_table(("", "CHECK", "FOUND"), [row for finding in findings for row in _rows(finding)])
        typer.echo(f"{wrong} of {len(findings)} are wrong" if wrong else "none of these checks has failed")
    if wrong:
        raise typer.Exit(FAILED)


def _rows(finding: Finding) -> Iterator[tuple[str, str, str]]:
    yield finding.state, finding.check, finding.found
    if finding.mend:
        yield "", "", f"fix: {finding.mend}"


# --- what it runs on


# --- sockets and files


# --- time


# --- what others left behind


# --- what can be put into a topology


# --- the self-test
