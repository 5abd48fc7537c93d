"""What a process does to its own interpreter at its start and its end: collector, command line, code, limits, files."""

from __future__ import annotations

import gc
import gzip
import io
import os
import zipfile
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from zactor.deploys.code import kept_imports
from zactor.deploys.code.kept_code import archive_of
from zactor.errors import UserError
from zactor.live import main
from zactor.live.assignment import CodePlace
from zactor.live.interpreter import commandline, subprocesses
from zactor.live.interpreter import exit as ending
from zactor.live.interpreter.collector import uncollected
from zactor.live.prepared import state_of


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


@pytest.fixture
def interpreter(monkeypatch: pytest.MonkeyPatch) -> Mock:
    """A fake of all that the end of a process uses, so that this process goes on."""
    fake = Mock(signal=Mock(setitimer=lambda *_: (0, 0)))
    for name in ("os", "atexit", "threading", "signal", "objects_of"):
        monkeypatch.setattr(ending, name, getattr(fake, name))
    return fake


@pytest.mark.parametrize(("result", "code", "printed"), [(None, 0, ""), (3, 3, ""), ("wrong", 1, "wrong\n")])
def test_a_process_exits_with_its_result_as_a_script_does(interpreter, capsys, result, code, printed) -> None:
    ending.end_after(lambda: result)
    assert (interpreter.os._exit.call_args.args, capsys.readouterr().err) == ((code,), printed)


def test_the_end_closes_each_file_before_the_one_below_it_and_names_what_is_unfinished(interpreter, tmp_path) -> None:
    files = [(tmp_path / "nested").open("wb")]
    files.append(gzip.GzipFile(fileobj=files[-1], mode="wb"))
    files[-1].seek = Mock(side_effect=OSError)  # it cannot go back
    files.append(zipfile.ZipFile(files[-1], "w"))
    files.append(files[-1].open("member", "w"))
    files.append(io.TextIOWrapper(files[-1], "utf-8"))
    files[-1].write("kept")
    failing = [Mock(["writable"], close=Mock(side_effect=error)) for error in (OSError("full"), BrokenPipeError)]
    interpreter.objects_of.return_value = [*files, *failing, untouched := io.StringIO()]
    names = ("main", "own", "daemon", "ended", "in_thread of steps of a")
    threads = [
        SimpleNamespace(name=name, daemon=name == "daemon", is_alive=lambda n=name: n != "ended") for name in names
    ]
    interpreter.threading.configure_mock(enumerate=threads.copy, main_thread=lambda: threads[0])
    unfinished: list[str] = []
    ending.NodeEnding().end(0, unfinished.append)
    assert zipfile.ZipFile(io.BytesIO(gzip.decompress((tmp_path / "nested").read_bytes()))).read("member") == b"kept"
    assert [each.partition(" not ")[0] for each in unfinished] == ["the thread own had", "the open file Mock was"]
    assert not untouched.closed


@pytest.mark.parametrize(("limit", "open_count", "limits"), [(900, 49, [100, 900]), (900, 50, []), (500, 0, [])])
def test_a_subprocess_gets_the_usual_limit_unless_it_is_changed_or_near(monkeypatch, limit, open_count, limits) -> None:
    system = Mock(getrlimit=lambda _kind: (900, 999), count=lambda: open_count, system=str, fsdecode=str, spawn=int)
    for name in ("os", "resource", "openfiles"):
        monkeypatch.setattr(subprocesses, name, system)
    monkeypatch.setattr(subprocesses, "_STARTS", [(system, "spawn"), (object, "missing")])
    subprocesses.ScriptLimit(100).install()
    system.getrlimit = lambda _kind: (limit, 999)
    system.spawn()
    assert [each.args[1][0] for each in system.setrlimit.mock_calls] == limits
    assert system.system("ls") == ("ulimit -Sn 100; ls" if limit == 900 else "ls")
