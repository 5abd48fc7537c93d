"""Without the platform, plain states are surveyed and restored. Other states are refused, and never left out."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.launchers.story import instance, topology
from zactor import seams
from zactor.errors import UserError
from zactor.launchers.backup.archive import head_of, new_save, read_save
from zactor.launchers.backup.forms import SHARDED_SAVES, GivenSave, given_save
from zactor.launchers.state.files import StateFiles, StateJob
from zactor.live.home.folders import Home
from zactor.live.state.statenote import prepare_folder
from zactor.storage.durable_states import DURABLE_STATES
from zactor.storage.statefolder import DURABLE

CLUSTER = "0123456789abcdef"


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Home:
    """A topology with the state of the plain node `docs`, in an installation without the platform."""
    monkeypatch.setattr(seams, "PLUGINS", ())
    for seam in (DURABLE_STATES, SHARDED_SAVES):
        monkeypatch.setattr(seam, "_provider", None)
    home = Home(tmp_path / "t", "t")
    prepare_folder(home.state / "docs", "docs", "filer", CLUSTER)
    (home.state / "docs" / "page").write_bytes(b"text")
    return home


def saved_and_given(home: Home, folder: Path) -> GivenSave:
    wanted = topology(instance("docs"))
    with new_save(folder, head_of(wanted, home)) as writer:
        for path in (home.state / "docs").iterdir():
            writer.add(f"docs/{path.name}", [path.read_bytes()])
        writer.finish()
    return given_save(folder, *read_save(folder), wanted)


def test_a_plain_state_is_surveyed_and_discarded(home: Home) -> None:
    files = StateFiles(home)
    assert list(files.survey().plain) == ["docs"]

    files.do(StateJob("discard", ("docs",)))

    assert files.survey().plain == {}


def test_a_plain_save_is_given_back_unchanged(home: Home, tmp_path: Path) -> None:
    given = saved_and_given(home, tmp_path / "save")

    with given.dealt(home):
        contents = {path: b"".join(read()) for path, read in given.files()}

    assert contents["docs/page"] == b"text"


def test_a_survey_does_not_leave_out_durable_states(home: Home) -> None:
    (home.state / DURABLE / "main").mkdir(parents=True)

    with pytest.raises(UserError, match="the stored state of a durable actor needs zactor's platform"):
        StateFiles(home).survey()
