"""States travel through the command of a host as they do on this computer."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from zactor.errors import UserError
from zactor.launchers.backup.transfer import Remote
from zactor.launchers.remote.protocol import STATE_MODE
from zactor.launchers.state.files import ASIDE, StateFiles, StateJob, note_for
from zactor.live.home.folders import Home
from zactor.live.state.statenote import prepare_folder

CLUSTER = "0123456789abcdef"
NOTE = note_for("docs", "filer", CLUSTER)


def home_with(folder: Path, content: bytes) -> Home:
    home = Home(folder / "t", "t")
    prepare_folder(home.state / "docs", "docs", "filer", CLUSTER)
    (home.state / "docs" / "7").mkdir()
    (home.state / "docs" / "7" / "caf\udce9").write_bytes(content)
    (home.state / "docs" / "empty").touch()
    return home


def test_a_state_that_is_in_the_way_is_put_aside(tmp_path: Path) -> None:
    source, target = home_with(tmp_path / "a", b"new"), home_with(tmp_path / "b", b"old")

    StateFiles(target).do(StateJob("receive", note=NOTE), StateFiles(source).export(StateJob("export", ("docs",))))

    assert (target.state / "docs" / "7" / "caf\udce9").read_bytes() == b"new"
    assert [path.read_bytes() for path in (target.folder / ASIDE).glob("*/7/*")] == [b"old"]


@pytest.mark.extra
def test_a_state_goes_to_a_host_and_comes_back(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    source, back = home_with(tmp_path / "a", b"x" * 3_000_000), Home(tmp_path / "c" / "t", "t")
    host = Remote("b", [sys.executable, "-P", "-m", "zactor.launchers.hand", "t", str(tmp_path / "b"), STATE_MODE])

    host.do(StateJob("receive", note=NOTE), StateFiles(source).export(StateJob("export", ("docs",))))
    StateFiles(back).do(StateJob("receive", note=NOTE), host.export(StateJob("export", ("docs",))))

    assert (back.state / "docs" / "7" / "caf\udce9").stat().st_size == 3_000_000
    assert (back.state / "docs" / "empty").exists()
    assert host.do(StateJob("survey")).survey.plain["docs"].kind == "filer"
    with pytest.raises(UserError, match="host b: the state of the node shop is missing"):
        list(host.export(StateJob("export", ("shop",), is_durable=True)))
