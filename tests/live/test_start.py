"""What a process does to its own interpreter at its start: the collector, the command line, and the code it imports."""

from __future__ import annotations

import gc
import os
from pathlib import Path

import pytest

from zactor.errors import UserError
from zactor.live import commandline, main
from zactor.live.assignment import CodePlace
from zactor.live.collector import uncollected
from zactor.live.prepared import state_of
from zactor.plugins import kept_imports
from zactor.plugins.kept_code import archive_of


def test_the_collector_is_as_before_after_imports_also_if_they_fail() -> None:
    was_enabled = gc.isenabled()

    def fail() -> None:
        with uncollected():
            pass
        assert not gc.isenabled()
        raise ImportError

    with pytest.raises(ImportError), uncollected():
        fail()

    assert gc.isenabled() is was_enabled


@pytest.mark.parametrize(
    ("line", "shown"), [("zactor\0save\0s3://ada:pw@b/c\0-q", ["zactor\0save\0s3://ada:*@b/c\0-q"]), ("zactor\0ps", [])]
)
def test_the_command_line_hides_the_password_of_a_url_and_does_not_grow(
    monkeypatch: pytest.MonkeyPatch, line: str, shown: list[str]
) -> None:
    written: list[str] = []
    monkeypatch.setattr(commandline, "shown_command_line", line.encode)
    monkeypatch.setattr(commandline, "show_command_line", written.append)

    commandline.hide_secrets_of_urls()

    assert written == shown


@pytest.mark.parametrize(
    ("name", "content", "time_s", "is_same"),
    [("a.py", "1", 1, True), ("a.py", "12", 1, False), ("a.py", "2", 2, False), ("new.py", "2", 1, False)],
)
def test_the_fork_server_notices_another_file_by_its_size_its_time_or_its_inode(
    tmp_path: Path, name: str, content: str, time_s: int, is_same: bool
) -> None:
    file = tmp_path / "a.py"
    assert state_of(str(file)) is None
    file.write_text("1")
    os.utime(file, (1, 1))
    before = state_of(str(file))

    (tmp_path / name).write_text(content)
    os.utime(tmp_path / name, (1, time_s))
    (tmp_path / name).replace(file)

    assert (state_of(str(file)) == before) is is_same


def test_a_process_imports_from_its_kept_code_and_refuses_a_damaged_archive(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    used = []
    monkeypatch.setattr(kept_imports, "use", used.append)
    file = tmp_path / "code.zip"
    file.write_bytes(archive_of({"shop.py": b"kept"}, "", ["."]))
    place = CodePlace("of the release", str(file))

    main._use_code(place, str(tmp_path))
    main._use_code(CodePlace(), str(tmp_path))
    file.write_bytes(file.read_bytes().replace(b"kept", b"lost"))
    with pytest.raises(UserError, match=r"is damaged; .*zactor up --code"):
        main._use_code(place, str(tmp_path))

    kept, from_the_disk = used
    assert (kept.known_as, kept.content_of(tmp_path / "shop.py"), from_the_disk) == ("of the release", b"kept", None)
