"""The home of a topology guards its state: locks, an interrupted restore, a removed folder, ids and keys."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import msgspec
import pytest

from zactor.errors import UserError
from zactor.live.book import Book
from zactor.live.home.address_books import BOOK, BookFile
from zactor.live.home.discovery import find_running
from zactor.live.home.folders import (
    CLUSTER,
    FIRST_FOLDER,
    RUNS_KEPT,
    UNFINISHED,
    AgentHome,
    AlreadyRunning,
    FolderRemoved,
    Home,
    Late,
    NotRunning,
    is_private,
)
from zactor.live.home.locks import FileLock, content_if_held
from zactor.live.state.statenote import prepare_folder
from zactor.storage.atomic import write_whole
from zactor.storage.statefolder import STATE_FORMAT, STATE_NOTE, StateNote

Homes = Callable[..., Home]


@pytest.fixture
def homes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Homes]:
    """Makes homes, as different processes would have them, and releases them. No disk is waited for."""
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    monkeypatch.delenv("ZACTOR_DIR", raising=False)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("os.fsync", lambda _handle: None)
    monkeypatch.setattr("zactor.live.state.disk.sync_data", lambda _handle: None)
    monkeypatch.setattr("zactor.live.home.locks.ATTEMPT_S", 0)
    made: list[Home] = []

    def make(name: str = "shop", kind: type[Home] = Home, place: str = "homes") -> Home:
        made.append(kind(tmp_path / place / name, name))
        made[-1].make()
        return made[-1]

    yield make
    for home in made:
        home.release()


# --- locks
@pytest.mark.parametrize("kind", [Home, AgentHome])
def test_a_topology_is_either_at_rest_or_run_by_a_launcher_or_an_agent(homes: Homes, kind: type[Home]) -> None:
    saver, runner = homes(), homes(kind=kind)
    with saver.at_rest("being saved"):
        assert homes().running() is None
        with pytest.raises(AlreadyRunning, match="shop is being saved"):
            runner.acquire("run", "shop.yaml")

    runner.acquire("run", "shop.yaml")
    with pytest.raises(AlreadyRunning, match="running already"), saver.at_rest("being saved"):
        pass

    runner.release()
    with saver.at_rest("being saved"):
        pass


def test_the_launcher_goes_before_an_agent_and_an_idle_agent_runs_nothing(homes: Homes) -> None:
    agent, looker = homes(kind=AgentHome), homes()
    agent.acquire("", "shop.yaml")
    assert looker.running() is None

    agent.note("earlier", "shop.yaml")
    assert (looker.running().run, agent.has_launcher()) == ("earlier", False)

    homes().acquire("later", "shop.yaml")
    assert (looker.running().run, agent.running().run, agent.has_launcher()) == ("later", "earlier", True)


def test_a_lock_shows_its_last_content_and_only_while_it_is_held(tmp_path: Path) -> None:
    lock = FileLock(tmp_path / "lock")
    assert lock.acquire()
    lock.write(b"a long content")
    lock.write(b"short")
    assert content_if_held(tmp_path / "lock").rstrip() == b"short"

    lock.release()

    assert content_if_held(tmp_path / "lock") is None


@pytest.mark.parametrize("is_put_back", [False, True])
def test_a_topology_whose_home_was_removed_is_not_started_twice(homes: Homes, tmp_path: Path, is_put_back) -> None:
    home = homes()
    home.acquire("run", "shop.yaml")
    other = homes()
    home.folder.rename(tmp_path / "aside")
    if is_put_back:
        shutil.copytree(tmp_path / "aside", home.folder)

    with pytest.raises(FolderRemoved):
        other.make()
    with pytest.raises(FolderRemoved), other.at_rest("being restored"):
        pass
    with pytest.raises(FolderRemoved):
        find_running("shop", None, "-t")
    assert find_running("shop", None, "-t", needs_files=False)[1].run == "run"

    home.release()
    other.make()


def test_a_command_never_guesses_among_running_topologies(homes: Homes, tmp_path: Path) -> None:
    for name, place in (("shop", "here"), ("shop", "there"), ("bank", "here")):
        homes(name, place=place).acquire(f"{name} {place}", str(tmp_path.resolve() / f"{name}-{place}.yaml"))

    def run_of(topology: str | None, folder: Path | None = None) -> str:
        return find_running(topology, folder, "-t", needs_files=False)[1].run

    assert run_of("bank") == "bank here"
    assert run_of("shop-there.yaml") == run_of(None, tmp_path / "there") == "shop there"
    assert run_of("shop", tmp_path / "here") == "shop here"
    for topology in (None, "shop"):
        with pytest.raises(UserError, match="several topologies are running"):
            run_of(topology)
    with pytest.raises(NotRunning):
        run_of("bank", tmp_path / "there")


# --- restores
@pytest.mark.parametrize("is_old_state_left", [False, True])
def test_only_the_holder_of_the_lock_finishes_a_restore(homes: Homes, monkeypatch, is_old_state_left: bool) -> None:
    first, second = homes(), homes()
    first.acquire("run", "shop.yaml")
    (first.state / "old").touch()
    first.restored.mkdir()
    (first.restored / "new").touch()
    with pytest.raises(AlreadyRunning):
        second.acquire("next", "shop.yaml")
    assert [path.name for path in first.state.iterdir()] == ["old"]
    first.release()
    if not is_old_state_left:
        shutil.rmtree(first.state)
    synced = []
    monkeypatch.setattr("zactor.live.home.folders.sync", lambda path: synced.append((path, first.restored.exists())))

    second.acquire("next", "shop.yaml")

    assert [path.name for path in first.state.iterdir()] == ["new"]
    assert synced == [(first.folder, False)]


def test_a_state_that_only_some_hosts_have_restored_is_not_used(homes: Homes) -> None:
    (homes().state / UNFINISHED).touch()

    with pytest.raises(UserError, match="; run `restore` again"):
        homes()


# --- ids and keys
def name_format(home: Home) -> None:
    """Give the file of the id its second line, and the folder with the note that this line refers to."""
    cluster = home.cluster()
    prepare_folder(home.state / FIRST_FOLDER, FIRST_FOLDER, "@format", cluster)
    (home.state / CLUSTER).write_text(f"{cluster}\nformat {STATE_FORMAT}")


def test_a_stored_id_goes_before_a_given_one_also_in_a_file_that_names_the_format(homes: Homes) -> None:
    home = homes()
    assert home.cluster("a" * 16) == "a" * 16

    name_format(home)

    assert home.cluster("b" * 16) == "a" * 16
    assert (home.state / CLUSTER).read_text() == f"{'a' * 16}\nformat {STATE_FORMAT}"


def test_a_state_that_a_later_version_has_barred_is_refused(homes: Homes) -> None:
    home = homes()
    cluster = home.cluster()
    name_format(home)
    later = StateNote(STATE_FORMAT + 1, FIRST_FOLDER, "@format", cluster)
    (home.state / FIRST_FOLDER / STATE_NOTE).write_bytes(msgspec.json.encode(later))

    with pytest.raises(UserError, match="the state has format"):
        home.cluster()


def test_the_key_of_a_topology_is_private_and_changes_only_when_another_is_given(homes: Homes) -> None:
    home = homes()
    made = home.curve()

    assert homes().curve() == made
    assert (home.folder / "key").stat().st_mode & 0o777 == 0o600
    assert home.curve("given") == home.curve() == "given"


@pytest.mark.parametrize("mode", [0o700, 0o710, 0o720, 0o740, 0o701, 0o702, 0o704])
def test_a_folder_is_private_only_without_any_right_of_others(tmp_path: Path, monkeypatch, mode: int) -> None:
    tmp_path.chmod(mode)
    assert is_private(tmp_path) == (mode == 0o700)

    owner = tmp_path.stat().st_uid
    with monkeypatch.context() as patch:
        patch.setattr("os.getuid", lambda: owner + 1)
        assert not is_private(tmp_path)


# --- address books
def write_book(home: Home, run: str, version: int) -> Book:
    book = Book(version, run, {}, {})
    home.make_run(run)
    write_whole(home.run_folder(run) / BOOK, msgspec.json.encode(book), durable=False)
    return book


@pytest.mark.parametrize("is_bound", [False, True])
def test_a_client_gets_each_book_once_and_none_of_a_run_that_is_over(homes: Homes, is_bound: bool) -> None:
    launcher = homes()
    books = BookFile(homes(), launcher.run_folder("1") / BOOK if is_bound else None)
    launcher.acquire("1", "shop.yaml")
    assert books.look()[1] is None
    for version in (1, 2):
        book = write_book(launcher, "1", version)
        assert [books.look()[1] for _ in range(2)] == [book, None]

    launcher.release()
    assert books.look() == ("", None)

    launcher.acquire("1", "shop.yaml")  # a launcher takes the run over, and leaves its book as it is
    assert books.look()[1] == book

    launcher.note("2", "shop.yaml")
    book = write_book(launcher, "2", 1)
    assert books.look()[1] == (None if is_bound else book)


def test_the_patience_of_a_client_is_only_for_the_first_book(homes: Homes) -> None:
    launcher, client = homes(), homes()
    launcher.acquire("1", "shop.yaml")
    client.patience_s = -1
    books = client.books()
    with pytest.raises(Late, match="nothing was sent"):
        books.look()

    write_book(launcher, "1", 1)
    books.look()
    launcher.note("2", "shop.yaml")

    assert books.look()[1] is None


def test_a_second_launcher_that_is_refused_leaves_all_files_of_the_first(homes: Homes) -> None:
    first, second = homes(), homes()
    first.acquire("run", "shop.yaml")
    (first.sockets / "control").touch()
    first.partly_restored.mkdir()

    with pytest.raises(AlreadyRunning):
        second.acquire("next", "shop.yaml")
    second.release()

    assert (first.sockets / "control").exists()
    assert first.partly_restored.exists()
    assert find_running("shop", None, "-t", needs_files=False)[1].run == "run"


def test_an_agent_and_a_launcher_of_one_home_do_not_remove_each_other_s_sockets(homes: Homes) -> None:
    launcher, agent = homes(), homes(kind=AgentHome)
    launcher.acquire("run", "shop.yaml")
    (launcher.sockets / "control").touch()
    agent.acquire("run", "shop.yaml")
    assert not find_running("shop", None, "-t", needs_files=False)[1].is_hand

    agent.release()

    assert (launcher.sockets / "control").exists()
    assert find_running("shop", None, "-t", needs_files=False)[1].run == "run"


def test_a_client_reads_a_new_book_that_has_the_date_of_the_last_one(homes: Homes) -> None:
    launcher = homes()
    launcher.acquire("1", "shop.yaml")
    path = launcher.run_folder("1") / BOOK
    books = BookFile(homes())

    for version in (1, 2):
        book = write_book(launcher, "1", version)
        os.utime(path, ns=(1, 1))
        assert books.look()[1] == book


def test_a_new_run_keeps_its_folder_if_the_clock_was_set_back_before_all_other_runs(tmp_path):
    home = Home(tmp_path / "shop", "shop")
    later = [f"2030-{number:02}" for number in range(RUNS_KEPT)]
    for run in later:
        home.make_run(run)

    home.make_run("2020-00")

    assert home.runs() == ["2020-00", *later[1:]]
