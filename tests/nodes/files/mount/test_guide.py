"""The guide to the mount: its files are written, and its commands run word for word, on real mounts."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.docs.pages import ROOT, examples, page_of
from tests.docs.reader import edit
from tests.docs.test_sessions import ELSEWHERE, steps
from tests.nodes.files.mount.test_mounted import APART

pytestmark = [pytest.mark.live, pytest.mark.linux, pytest.mark.extra]


def typed(command: str) -> str:
    """Return a command for a script. A reader waits for the first line of a command that goes to the background."""
    if not command.endswith(" &"):
        return command
    waiting = "until [ -s first ]; do kill -0 $!; sleep 0.1; done"
    return f"{command.removesuffix(' &')} > first &\n{waiting}\ncat first\nrm first"


def test_every_file_and_command_of_the_guide_does_what_it_says(tmp_path: Path) -> None:
    if not all(map(shutil.which, ("fusermount3", "rsync"))):
        pytest.skip("needs FUSE: apt-get install fuse3 rsync")
    if not os.access("/dev/fuse", os.W_OK) or subprocess.run([*APART, "true"], capture_output=True).returncode:
        pytest.skip("needs /dev/fuse, and the right to make namespaces: run it as root")
    programs = Path(sys.executable).parent
    shutil.copytree(ROOT / "configs", tmp_path / "configs", ignore=shutil.ignore_patterns(".*"))
    (tmp_path / "bin").symlink_to(programs)
    (tmp_path / "run").mkdir(0o700)
    session = []
    for example in examples(page_of("mount")):
        edit(example, tmp_path)
        if example.language == "shell":
            session += steps(example.text)
    script = "\n".join(["ip link set lo up", *(typed(command) for command, _ in session)])

    done = subprocess.run(
        [*APART, "timeout", "600", "bash", "-ec", script],
        cwd=tmp_path,
        env={
            "PATH": f"{programs}:{os.environ['PATH']}",
            "HOME": str(tmp_path),
            "XDG_RUNTIME_DIR": str(tmp_path / "run"),
        },
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
    )

    assert done.returncode == 0, done.stdout + done.stderr
    said = done.stdout.replace(str(tmp_path.resolve()), ELSEWHERE)
    assert said.splitlines() == [line for _, shown in session for line in shown]
    assert "/notes.txt: the changes are discarded" in done.stderr
