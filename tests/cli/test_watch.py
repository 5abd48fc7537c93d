"""`up --watch`: which saves are noticed, and what a reload does to a topology that runs."""

from __future__ import annotations

import os
import re
import shutil
import signal
import threading
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest

from tests.cli.transcript import TIMEOUT_S, Place, lines_until
from tests.docs.pages import ROOT
from tests.support.ports import free_port
from zactor.deploys.watch import files
from zactor.deploys.watch.files import ProjectFiles
from zactor.errors import UserError

pytestmark = pytest.mark.costly

NEVER_NS = 1 << 63

TELLER = """
import os
from zactor import Actor, Message, on

class Say(Message[str]):
    pass

class Teller(Actor):
    mark: str = ""

    def on_start(self) -> None:
        self.word = "one"

    @on
    def say(self, message: Say) -> str:
        return self.word + os.environ["SIGN"] + self.mark
"""

WEB = """
from fastapi import FastAPI
from shop import Add, Approve, Buy, Restock, Track

app = FastAPI()

@app.post("/buy/{order}")
async def buy(order: str):
    await app.state.zactor.ask("stock:tea", Restock(), 60)
    await app.state.zactor.ask("carts:ada", Add(item="tea"), 60)
    await app.state.zactor.ask("carts:ada", Buy(order=order), 60)
"""

NEW_ROUTE = """
@app.post("/approve/{order}")
async def approve(order: str):
    await app.state.zactor.send(f"checkouts:{order}", Approve())
    return await app.state.zactor.result(f"checkouts:{order}")
"""

SITE = """
include: shop.yaml
nodes:
  web:
    kind: gateway.asgi
    links: {nodes: [carts, stock, orders, checkouts]}
    settings: {app: "./web.py:app", listen: "127.0.0.1:0"}
"""


def write(path: Path, text: str = "") -> str:
    """Save as editors do: by renaming."""
    path.parent.mkdir(parents=True, exist_ok=True)
    draft = path.with_name(f"{path.name}.tmp")
    draft.write_text(text)
    draft.replace(path)
    return str(path)


def test_only_sources_and_named_files_count(tmp_path: Path) -> None:
    folder = tmp_path / "project"
    removed = write(folder / "old.py")
    project = ProjectFiles(folder, folder / "own", NEVER_NS)
    project.add([str(tmp_path / "password")], NEVER_NS)

    for name in ("own/a.yaml", ".zactor/a.py", "env/pyvenv.cfg", "env/a.py", "up.log", ".#a.py", "a.py~", "shop.db"):
        write(folder / name)
    saved = [write(tmp_path / "password"), write(folder / "new/a.py"), write(folder / ".env"), removed]
    os.unlink(removed)

    assert project.take_saved(threading.Event()) == sorted(saved)
    assert project.take_saved(threading.Event()) == []


def test_a_checkout_with_pauses_is_one_save(tmp_path: Path) -> None:
    lock = write(tmp_path / ".git/index.lock")
    project = ProjectFiles(tmp_path, tmp_path / "own", NEVER_NS)
    written = [write(tmp_path / "0.py")]
    git = iter([str, str, lambda: written.append(write(tmp_path / "1.py")), str, lambda: os.unlink(lock)])

    class GitGoesOn(threading.Event):
        def wait(self, timeout: float | None = None) -> bool:
            next(git)()
            return False

    assert project.take_saved(GitGoesOn()) == written
    assert len(written) == 2


def test_too_many_folders_are_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(files, "FOLDERS_MAX", 2)
    write(tmp_path / "a/b/c.py")

    with pytest.raises(UserError, match="at most 2 folders"):
        ProjectFiles(tmp_path, tmp_path / "own", NEVER_NS)


@pytest.mark.parametrize("error", [None, OSError("Too many open files"), RuntimeError("no UTF-8")])
def test_a_save_is_found_without_any_event(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, error: Exception) -> None:
    def deaf(*_folders: str, **_options: object) -> Iterator[set[object]]:
        yield set()
        write(tmp_path / "a.py")
        if error is not None:
            raise error
        yield set()
        pytest.fail("the save was missed")

    class NoPause(threading.Event):
        def wait(self, timeout: float | None = None) -> bool:
            return False

    monkeypatch.setattr(files.watchfiles, "watch", deaf)
    monkeypatch.setattr(files, "POLL_S", 0)
    monkeypatch.setattr(files, "POLL_FACTOR", 0)

    assert next(ProjectFiles(tmp_path, tmp_path / "own", NEVER_NS).saves(NoPause())) == [str(tmp_path / "a.py")]


@pytest.mark.extra
@pytest.mark.live
def test_a_folder_that_is_new_or_made_again_is_watched(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(files, "POLL_S", 2 * TIMEOUT_S)
    saves = ProjectFiles(tmp_path, tmp_path / "own", NEVER_NS).saves(stop := threading.Event())
    giving_up = threading.Timer(TIMEOUT_S, stop.set)
    giving_up.start()
    file = tmp_path / "new/a.py"
    try:
        for size in range(4):
            if size == 2:
                shutil.rmtree(file.parent)
            if size % 2:
                threading.Timer(0.6, write, [file, "#" * size]).start()  # only an event can tell of this one
            else:
                write(file, "#" * size)
            assert next(saves) == [str(file)]
    finally:
        giving_up.cancel()


@pytest.fixture
def place() -> Iterator[Place]:
    made = Place(has_own_code=True)
    write(made.folder / "teller.py", TELLER)
    write(made.base / "outside/signs", "SIGN=.")
    write(made.base / "outside/base.yaml", "name: watched\nenv_file: signs\n")
    write(
        made.folder / "topology.yaml", "include: ../outside/base.yaml\nnodes:\n  teller: {kind: ./teller.py:Teller}\n"
    )
    yield made
    made.close()


class Watching:
    def __init__(self, place: Place, words: str = "") -> None:
        self._place = place
        self.process = place.start(f"exec zactor up --watch {words} 2>&1")
        self.until("watching ")

    def until(self, *beginnings: str) -> str:
        lines = lines_until(self.process, lambda lines: lines[-1].startswith(beginnings))
        print(*lines, sep="\n")
        assert lines[-1].startswith(beginnings)
        return "\n".join(lines)

    def edit(self, name: str, *old_and_new: str, is_loaded: bool = True) -> str:
        """Save a file with some texts replaced, and return what the reload has printed."""
        path = self._place.folder / name
        text = path.read_text()
        for old, new in zip(old_and_new[::2], old_and_new[1::2], strict=True):
            assert old in text
            text = text.replace(old, new)
        draft = write(path.with_name("draft"), text)
        shutil.copystat(path, draft)  # as if it were saved within the same second
        os.replace(draft, path)
        said = self.until("up to date", "not loaded")
        assert re.findall(r"saved: (?:\S*/)?(.*)", said) == [path.name]
        assert ("up to date" in said) == is_loaded
        return said


def said_by(place: Place) -> str:
    return place.shell("zactor ask teller Say --timeout 50s").out.strip().strip('"')


@pytest.mark.extra
@pytest.mark.live
def test_a_typo_keeps_the_old_code_and_its_fix_is_loaded(place: Place) -> None:
    place.environment.pop("PYTHONDONTWRITEBYTECODE", None)
    watching = Watching(place)

    assert "teller.py" in watching.edit("teller.py", '"one"', '"two ', is_loaded=False)
    assert said_by(place) == "one."
    watching.edit("teller.py", '"two ', '"two"')
    assert said_by(place) == "two."

    watching.process.send_signal(signal.SIGINT)
    assert watching.process.communicate(timeout=TIMEOUT_S)[0] == b"watched: stopping\n"
    assert watching.process.returncode == 130


@pytest.mark.live
@pytest.mark.extra
def test_topology_environment_and_a_node_that_does_not_start(place: Place) -> None:
    watching = Watching(place, "--set teller.mark=m")

    watching.edit("../outside/signs", ".", "!")
    assert said_by(place) == "one!m"
    assert "file is now other" in watching.edit("../outside/base.yaml", "watched", "other", is_loaded=False)
    watching.edit("../outside/base.yaml", "other", "watched")
    watching.edit("topology.yaml", "Teller}", "Teller, settings: {more: x}}", is_loaded=False)
    watching.edit("teller.py", "    mark:", "    more: str\n    mark:", '"one"', "self.more")
    assert said_by(place) == "x!m"
    assert "AttributeError" in watching.edit("teller.py", "self.more", "self.mroe", is_loaded=False)
    watching.edit("teller.py", "self.mroe", '"three"')
    assert said_by(place) == "three!m"
    watching.edit("teller.py", "(Actor)", "(Actor, durable=True)")
    assert "three" in place.shell("zactor state get teller").out


@pytest.mark.live
@pytest.mark.extra
def test_it_watches_a_topology_that_runs_already_until_that_stops(place: Place) -> None:
    assert place.shell("zactor up -d").code == 0
    write(place.folder / "teller.py", TELLER.replace('"one"', '"earlier"'))
    watching = Watching(place)
    assert said_by(place) == "earlier."

    watching.edit("teller.py", "earlier", "two")

    assert said_by(place) == "two."
    place.shell("zactor down")
    assert watching.process.wait(TIMEOUT_S) == 0


@pytest.mark.live
@pytest.mark.extra
def test_a_typo_that_is_saved_during_the_checks_is_not_loaded(place: Place) -> None:
    watching = Watching(place)

    said = watching.edit("teller.py", "import os", "import os; print('x', file=open(__file__, 'a'))", is_loaded=False)

    assert "nothing was changed" in said
    assert said_by(place) == "one."


@pytest.mark.live
@pytest.mark.extra
def test_a_node_that_shares_its_process_gets_a_new_setting_with_its_code(place: Place) -> None:
    with open(place.folder / "topology.yaml", "a") as file:
        file.write("  greeter: {kind: hello.greeter}\nprocesses: {both: {nodes: [teller, greeter]}}\n")
    watching = Watching(place)

    watching.edit("topology.yaml", "Teller}", "Teller, settings: {more: x}}", is_loaded=False)
    watching.edit("teller.py", "    mark:", "    more: str\n    mark:", '"one"', "self.more")

    assert said_by(place) == "x."


@pytest.mark.parametrize("words", ["-d", "--inline", "--dry-run", "-", "--set a.b=@-"])
def test_what_cannot_be_watched_is_refused(place: Place, words: str) -> None:
    outcome = place.command(f"zactor up --watch {words}")

    assert (outcome.code, outcome.err[:16]) == (2, "zactor: --watch ")


@pytest.mark.live
@pytest.mark.extra
def test_the_shop_is_edited_while_checkouts_wait_and_none_is_lost(place: Place) -> None:
    def post(path: str) -> httpx.Response:
        return httpx.post(address + path, timeout=TIMEOUT_S, trust_env=False)

    def buy_some() -> None:
        for _ in range(10):
            orders.append(str(len(orders)))
            assert post(f"/buy/{orders[-1]}").is_success

    for name in ("shop.py", "shop.yaml"):
        shutil.copy(ROOT / "configs/shop" / name, place.folder)
    write(place.folder / "web.py", WEB)
    write(place.folder / "site.yaml", SITE.replace(":0", f":{(port := free_port())}"))
    address = f"http://127.0.0.1:{port}"
    orders: list[str] = []
    watching = Watching(place, "site.yaml --set port=0 --timeout 90s")

    buy_some()
    assert re.findall(r"(\w+): restarted\n", watching.edit("web.py", WEB, WEB + NEW_ROUTE)) == ["web"]
    buy_some()
    place_is = 'the receipt."""\n\n    '
    renamed = (f"{place_is}items: list[str]", f'{place_is}goods: list[str] = field(was="items")')
    uses = ("order.items", "order.goods", "Place(items=", "Place(goods=", "Workflow, on", "Workflow, field, on")
    watching.edit("shop.py", *renamed, *uses)
    buy_some()
    assert "Wrokflow" in watching.edit("shop.py", "(Workflow)", "(Wrokflow)", is_loaded=False)
    buy_some()
    stranding = ("await self.receive(", "await self.sleep(1)\n            await self.receive(")
    assert "sleep" in watching.edit("shop.py", "(Wrokflow)", "(Workflow)", *stranding, is_loaded=False)
    buy_some()
    watching.edit("shop.py", *reversed(stranding), "free-", "gift-")

    assert [post(f"/approve/{order}").json() for order in orders] == [f"gift-{order}" for order in orders]


def test_a_link_to_another_folder_is_a_save(tmp_path: Path) -> None:
    folder = Path(write(tmp_path / "project/a.py")).parent
    link = folder / "shared"
    link.symlink_to(Path(write(tmp_path / "one/b.py")).parent)
    project = ProjectFiles(folder, folder / "own", NEVER_NS)
    write(tmp_path / "one/notes.txt")
    assert project.take_saved(threading.Event()) == []

    link.unlink()
    link.symlink_to(Path(write(tmp_path / "another/b.py")).parent)

    assert project.take_saved(threading.Event()) == [str(link)]


@pytest.mark.parametrize("how", ["turned", "replaced", "folder turned"])
def test_a_link_on_the_way_to_a_named_file_is_watched(tmp_path: Path, how: str) -> None:
    folder = Path(write(tmp_path / "project/a.py")).parent
    write(tmp_path / "one/password", "old")
    write(tmp_path / "two/password", "newer")
    link = tmp_path / "link"
    inner = "" if how == "folder turned" else "password"
    link.symlink_to(tmp_path / "one" / inner)
    project = ProjectFiles(folder, folder / "own", NEVER_NS)
    project.add([str(link if inner else link / "password")], NEVER_NS)
    assert project.take_saved(threading.Event()) == []

    if how == "replaced":  # as `sed -i` does
        write(link)
    else:
        link.unlink()
        link.symlink_to(tmp_path / "two" / inner)
        os.utime(link, ns=(1, 1), follow_symlinks=False)  # the clock of the file system may not have moved yet

    assert project.take_saved(threading.Event()) == [str(link)]


@pytest.mark.extra
@pytest.mark.live
def test_another_package_of_the_project_is_checked_and_loaded(place: Place) -> None:
    place.environment.pop("PYTHONDONTWRITEBYTECODE", None)
    place.environment["PYTHONPATH"] = str(place.folder / "src")
    write(place.folder / "src/shop/teller.py", TELLER.replace('"one"', '__import__("common").WORD'))
    write(place.folder / "topology.yaml", "name: watched\nenv: {SIGN: .}\nnodes: {teller: {kind: shop.teller:Teller}}")

    def save(text: str) -> None:
        os.utime(write(place.folder / "src/common/__init__.py", text), (1, 1))  # as a reproducible build does

    save('WORD = "one"')
    assert place.shell("zactor up -d").code == 0

    save('WORD = "two')
    assert "common/__init__.py:1: SyntaxError" in place.shell("zactor restart --changed").err
    save('WORD = "two"')
    assert "teller: restarted" in place.shell("zactor restart --changed --timeout 50s").out
    assert said_by(place) == "two."


@pytest.mark.live
def test_a_new_package_that_hides_a_module_is_checked_and_loaded(place: Place) -> None:
    write(place.folder / "teller.py", "import early" + TELLER.replace('"one"', 'early.WORD + __import__("late").WORD'))
    write(place.folder / "early.py", 'WORD = "a"')
    write(place.folder / "late.py", 'WORD = "b"')
    watching = Watching(place)

    write(place.folder / "late/__init__.py", 'WORD = "B')
    assert "late/__init__.py:1: SyntaxError" in watching.until("up to date", "not loaded")
    watching.edit("late/__init__.py", '"B', '"B"')
    assert said_by(place) == "aB."

    write(place.folder / "early/__init__.py", 'WORD = "A"')
    watching.until("up to date", "not loaded")
    assert said_by(place) == "AB."
    assert "restarted" not in watching.edit("early.py", '"a"', '"hidden"')


@pytest.mark.live
@pytest.mark.extra
def test_the_first_init_file_of_a_folder_is_loaded(place: Place) -> None:
    write(place.folder / "teller.py", "import words.a" + TELLER.replace('"one"', 'getattr(words, "WORD", "one")'))
    write(place.folder / "words/a.py")
    assert place.shell("zactor up -d").code == 0

    write(place.folder / "words/__init__.py", 'WORD = "two"')
    assert "teller: restarted" in place.shell("zactor restart --changed --timeout 50s").out
    assert said_by(place) == "two."


FOLDER_FIRST = "import os, sys\nsys.path.insert(0, os.path.dirname(__file__))\n"
OPTIONAL = "try:\n    from {} import WORD\nexcept ImportError:\n    WORD = 'one'"
DISCOVERY = """import importlib, pkgutil, words
for each in pkgutil.iter_modules(words.__path__):
    WORD = importlib.import_module("words." + each.name).WORD"""

NEW_FILES = {  # the imports of `app/teller.py`, the files that are there, and the new file
    "a module in an earlier folder": ("from words import WORD", ["words.py"], "app/words.py"),
    "a package in an earlier folder": ("from words import WORD", ["words/__init__.py"], "app/words/__init__.py"),
    "an earlier part of a namespace": ("from words.a import WORD", ["words/a.py"], "app/words/a.py"),
    "a module that hides a namespace": (
        "import words\nWORD = getattr(words, 'WORD', 'one')",
        ["app/words/a.py"],
        "words.py",
    ),
    "a module that hides a library": (
        FOLDER_FIRST + "import iniconfig\nWORD = getattr(iniconfig, 'WORD', 'one')",
        [],
        "app/iniconfig.py",
    ),
    "an optional module": (OPTIONAL.format("local"), [], "local.py"),
    "an optional module of a package": (OPTIONAL.format("words.local"), ["words/__init__.py"], "words/local.py"),
    "an optional namespace": (OPTIONAL.format("local.words"), [], "local/words.py"),
    "a discovered module": (DISCOVERY, ["words/__init__.py", "words/a.py"], "words/b.py"),
    "a discovered package": (DISCOVERY, ["words/__init__.py", "words/a.py"], "words/b/__init__.py"),
}


def with_imports(place: Place, imports: str, there: list[str]) -> None:
    (place.folder / "teller.py").unlink()
    write(place.folder / "app/teller.py", imports + TELLER.replace('"one"', "WORD"))
    topology = place.folder / "topology.yaml"
    write(topology, topology.read_text().replace("./teller.py", "./app/teller.py"))
    for file in there:
        write(place.folder / file, 'WORD = "one"')


@pytest.mark.live
@pytest.mark.extra
@pytest.mark.parametrize("case", NEW_FILES)
def test_a_new_file_that_an_import_would_find_is_changed_code(place: Place, case: str) -> None:
    imports, there, new = NEW_FILES[case]
    with_imports(place, imports, there)
    assert place.shell("zactor up -d").code == 0
    assert said_by(place) == "one."

    write(place.folder / "app/unused.py")
    assert "nothing to restart" in place.shell("zactor restart --changed --timeout 50s").out

    write(place.folder / new, 'WORD = "two"')
    assert f"new code in {Path(new).name}" in place.shell("zactor restart --changed --timeout 50s").out
    assert said_by(place) == "two."
    assert "nothing to restart" in place.shell("zactor restart --changed --timeout 50s").out


@pytest.mark.extra
@pytest.mark.live
def test_a_discovered_module_is_checked_and_loaded_on_save(place: Place) -> None:
    imports, there, new = NEW_FILES["a discovered module"]
    with_imports(place, imports, there)
    watching = Watching(place)

    write(place.folder / new, 'WORD = "two')
    assert "b.py:1: SyntaxError" in watching.until("up to date", "not loaded")
    watching.edit(new, '"two', '"two"')
    assert said_by(place) == "two."


@pytest.mark.extra
@pytest.mark.live
def test_the_nodes_of_a_python_file_follow_its_classes_and_keep_their_gateway(place: Place) -> None:
    port = free_port()
    write(place.folder / "talk.py", TELLER.replace('os.environ["SIGN"]', '"."'))
    watching = Watching(place, f"talk.py --http {port} --set teller.mark=!")

    def said(node: str) -> object:
        return httpx.post(f"http://127.0.0.1:{port}/v1/{node}/Say", timeout=TIMEOUT_S, trust_env=False).json()

    watching.edit("talk.py", '"one"', '"two"')
    assert said("teller") == "two.!"
    other = "class Other(Actor):\n    @on\n    def say(self, message: Say) -> str:\n        return 'other'\n\n"
    watching.edit("talk.py", "class Teller", f"{other}class Teller")
    assert said("other") == "other"
    assert "NameError" in watching.edit("talk.py", "Other(Actor)", "Other(Acter)", is_loaded=False)
    watching.edit("talk.py", "Other(Acter)", "Third(Actor)")
    assert (said("third"), said("teller")) == ("other", "two.!")
    assert "other" not in place.shell("zactor ps -t talk.py").out
