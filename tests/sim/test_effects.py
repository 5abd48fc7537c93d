"""A simulation or a replay changes nothing outside: the guard stops the call before its effect."""

import gc
import importlib
import socket
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from zactor import Actor, method
from zactor.cli.main import run
from zactor.testing import Simulated, SimulationEscape, library_setting
from zactor.testing.stage import in_virtual_time

PROGRAM = """\
import _thread, dbm, glob, io, logging.handlers, multiprocessing, os, shelve, shutil, socket, sqlite3, subprocess
import sys, tempfile, threading, zmq
from contextlib import closing, suppress
from pathlib import Path
from zactor import Actor, Ref, Workload, method
{top}
def work():
    {line}

def quietly():
    with suppress(Exception):
        work()

class Shop(Actor):
    @method
    async def order(self) -> None:
        {call}

class User(Workload):
    shop: Ref[Shop]

    async def run(self):
        await self.ask(self.shop, Shop.order(), timeout_s=1000)
        await self.sleep(5)
"""

TRIAL = "name: app\nnodes: {shop: {kind: ./leaking_shop.py:Shop}}\nsim: {workload: ./leaking_shop.py:User%s}\n"

CHANGES = [
    "open('real/a', 'w').close()",
    "io.FileIO('real/a', 'a').close()",
    "Path('real/a').write_text('new')",
    "os.close(os.open('real/new', os.O_CREAT))",
    "os.truncate('real/a', 0)",
    "os.rename('real/a', 'real/new')",
    "Path('real/a').unlink()",
    "os.makedirs('real/new/deep')",
    "os.chmod('real/a', 0o400)",
    "os.utime('real/a', (0, 0))",
    "os.link('real/a', 'real/new')",
    "os.symlink('a', 'real/new')",
    "os.mkfifo('real/new')",
    "shutil.rmtree('real/folder')",
    "shutil.copy('real/a', 'real/new')",
    "tempfile.mkdtemp(dir='real')",
    "os.close(tempfile.mkstemp(dir='real')[0])",
    "shelve.open('real/new').close()",
    "with closing(sqlite3.connect('real/new')) as db: db.execute('create table t (a)')",
    "with closing(sqlite3.connect('file:real/n%65w?mode=rwc', uri=True)) as db: db.execute('create table t (a)')",
    "with closing(sqlite3.connect(':memory:')) as db: db.execute(\"vacuum into 'real/new'\")",
    "with closing(sqlite3.connect('')) as db: db.executescript(\"attach 'real/new' as n; create table n.t (a)\")",
]

OTHERS = [
    "subprocess.run(['touch', 'real/new'])",
    "os.system('touch real/new')",
    "os.spawnlp(os.P_WAIT, 'touch', 'touch', 'real/new')",
    "os.posix_spawnp('touch', ['touch', 'real/new'], os.environ)",
    "os.kill(os.getpid(), 28)",  # SIGWINCH
    "threading.Thread(target=os.mkdir, args=['real/new']).start()",
    "_thread.start_new_thread(os.mkdir, ('real/new',))",
    "with socket.socket(socket.AF_UNIX) as own: own.bind('real/new')",
    "with zmq.Context() as context, context.socket(zmq.PULL) as own: own.bind('ipc://real/new')",
]


class Project:
    """A folder with the user's program, and with real files that must stay as they are."""

    def __init__(self, folder):
        self.folder = folder
        (folder / "real/folder").mkdir(parents=True)
        (folder / "real/folder/b").write_text("b")
        (folder / "real/a").write_text("a")
        (folder / "free").mkdir()
        self._before = self._files()

    def _files(self):
        return {each: each.lstat()[:7] + each.lstat()[8:9] for each in (self.folder / "real").rglob("*")}

    def is_unchanged(self):
        return self._files() == self._before

    def write(self, line="pass", call="quietly()", top="", keys=""):
        self.forget()
        (self.folder / "leaking_shop.py").write_text(PROGRAM.format(line=line, call=call, top=top))
        (self.folder / "app.yaml").write_text(TRIAL % keys)

    def forget(self):
        for name in ("leaking_shop", "leaking_db"):
            for value in vars(sys.modules.pop(name, Project)).values():
                if isinstance(value, sqlite3.Connection | socket.socket) or hasattr(value, "writelines"):
                    value.close()

    def order(self, *folders):
        shop = importlib.import_module("leaking_shop").Shop
        with Simulated(1) as stage:
            stage.real_folders.extend(folders)
            stage.ask(stage.add("shop", shop), shop.order())

    def record(self):
        self.write(call="self.log.info('ordered')")
        run(["sim", "app.yaml", "--seed", "1", "--record", "full"])

    def replay(self, *words):
        return run(["replay", "shop", "-r", ".zactor/app/sim/seed-1", *words])


@pytest.fixture
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    monkeypatch.setattr(library_setting, "temporary_folders", list)
    project = Project(tmp_path)
    yield project
    project.forget()


@pytest.mark.parametrize("line", CHANGES + OTHERS)
def test_a_call_is_stopped_with_its_line_although_the_error_is_caught(project, line):
    project.write(line)

    with pytest.raises(SimulationEscape, match=r"leaking_shop.py:8 uses .*stand-in"):
        project.order()

    assert project.is_unchanged()


@pytest.mark.parametrize("line", CHANGES[:-2])
def test_an_allowed_folder_is_real(project, line):
    project.write(line, "work()")

    project.order("real")

    assert line.startswith(("io.", "open")) or not project.is_unchanged()


@pytest.mark.parametrize(
    "line",
    [
        "Path('free/../real/a').unlink()",
        "os.symlink('../real', 'free/link'); Path('free/link/a').write_text('new')",
        "os.symlink('../real/a', 'free/link'); Path('free/link').write_text('new')",
        "os.link('real/a', 'free/link')",
        "os.rename('real/a', 'free/a')",
        "os.mkdir('free-too')",
    ],
)
def test_an_allowed_folder_leads_nowhere_else(project, line):
    project.write(line)

    with pytest.raises(SimulationEscape, match="real_folders"):
        project.order("free")

    assert project.is_unchanged()


@pytest.mark.parametrize(
    "call",
    [
        "await self.in_thread(work)",
        "await self.in_thread(os.remove, 'real/a')",
        "await self.in_thread(shutil.rmtree, 'real')",
        "await self.in_thread(Path('real/a').write_text, 'new')",
        "import leaking_db",
        "self.spawn(type('Child', (Actor,), {'on_start': lambda _: work()}), name='child'); await self.sleep(1)",
    ],
)
def test_each_place_of_user_code_is_guarded(project, call):
    project.write("os.remove('real/a')", call)
    Path("leaking_db.py").write_text("import sqlite3\nDB = sqlite3.connect('real/a')")

    with pytest.raises(SimulationEscape):
        project.order()

    assert project.is_unchanged()


@pytest.mark.parametrize(
    ("top", "line", "ending"),
    [
        ("FD = os.open('real/a', os.O_WRONLY)", "os.write(FD, b'new')", "os.close(FD)"),
        (
            "import concurrent.futures as cf; POOL = cf.ThreadPoolExecutor(1); POOL.submit(int).result()",
            "POOL.submit(os.remove, 'real/a').result()",
            "POOL.shutdown()",
        ),
    ],
)
def test_a_descriptor_or_a_thread_of_the_import_is_guarded(project, top, line, ending):
    project.write(line, top=f"{top}; end = lambda: {ending}")

    with pytest.raises(SimulationEscape, match=r"leaking_shop.py:8 uses"):
        project.order()

    sys.modules["leaking_shop"].end()
    assert project.is_unchanged()


@pytest.mark.extra
def test_the_exit_of_a_command_is_guarded(project):
    project.write("os.remove('real/a')", "atexit.register(work)", "import atexit")

    for line in ("sim app.yaml --seed 1 --record full", "replay shop -r .zactor/app/sim/seed-1"):
        done = subprocess.run(
            [sys.executable, "-m", "zactor", *line.split()], capture_output=True, text=True, check=False
        )
        assert "leaking_shop.py:8 uses the file" in done.stderr
    assert project.is_unchanged()


@pytest.mark.parametrize("is_killed", [False, True])
def test_the_finally_of_a_handler_that_never_ends_is_guarded(project, is_killed):
    project.write("os.remove('real/a')", "try: await self.sleep(100)\n        finally: quietly()")
    shop = importlib.import_module("leaking_shop").Shop

    with Simulated(1) as stage:
        stage.tell(stage.add("shop", shop), shop.order())
        stage.run(1)
        stage.allow_failures("order()")  # it outlasts the test
        if is_killed:
            stage.kill("shop")
    del stage
    gc.collect()

    assert project.is_unchanged()


@pytest.mark.parametrize(
    "line",
    [
        "sqlite3.connect(':memory:').close()",
        "sqlite3.connect('file:shared?mode=memory&cache=shared', uri=True).close()",
        "sqlite3.connect('file:real/a?mode=ro', uri=True).close()",
        "with closing(sqlite3.connect(':memory:')) as db: db.executescript(\"attach ':memory:' as m; vacuum\")",
        "os.listdir('real'), os.stat('real/a'), glob.glob('real/*'), list(os.walk('real'))",
        "os.makedirs('real', exist_ok=True)",
        "os.kill(os.getpid(), 0)",
        "open(os.devnull, 'w').close(), tempfile.gettempdir()",
        "import leaking_db",
    ],
)
def test_what_changes_nothing_stays_real(project, monkeypatch, line):
    monkeypatch.setattr(sys, "dont_write_bytecode", False)
    Path("leaking_db.py").write_text("")
    project.write(line, "work()")

    project.order()

    assert project.is_unchanged()


def test_a_log_is_written_and_rotated_also_by_the_user_s_function(project):
    top = (
        "LOG = logging.Logger('shop'); FILE = open('free/stream.log', 'a'); "
        "HANDLER = logging.handlers.RotatingFileHandler('free/shop.log', maxBytes=1, backupCount=2); "
        "HANDLER.rotator = lambda old, new: shutil.copy(old, new); "
        "LOG.addHandler(HANDLER); LOG.addHandler(logging.StreamHandler(FILE))"
    )
    project.write("LOG.error('one'); LOG.error('two'); HANDLER.close()", "work()", top)

    project.order()

    assert Path("free/stream.log").read_text() == "one\ntwo\n"
    assert "one" in Path("free/shop.log.1").read_text()


@pytest.mark.parametrize(
    ("top", "place"),
    [
        ("DB = sqlite3.connect('free/db')", "leaking_shop.py:6: the variable DB uses the database"),
        ("OUT = open('free/out', 'a')", "leaking_shop.py:6: the variable OUT uses the file"),
        ("OWN = socket.socket(socket.AF_UNIX)", "leaking_shop.py:6: the variable OWN uses a socket"),
        ("import leaking_db", "leaking_db.py:3: the variable POOL uses the database"),
        ("def later(): import leaking_db", "leaking_db.py:3: the variable POOL uses the database"),
    ],
)
def test_what_an_import_has_opened_is_an_escape_before_any_actor_runs(project, top, place):
    project.write("os.mkdir('free/ran')", top=top)
    Path("leaking_db.py").write_text("import sqlite3\nclass Store:\n    POOL = {'idle': [sqlite3.connect('free/db')]}")
    pool = importlib.import_module("leaking_db").Store.POOL

    with closing(pool["idle"][0]):
        with pytest.raises(SimulationEscape, match=place):
            project.order("free/ran")
        assert not Path("free/ran").exists()
        if "socket" not in top:
            project.order("free")


@pytest.mark.parametrize(
    "top",
    [
        "DB = sqlite3.connect(':memory:')",
        "DB = sqlite3.connect('file:real/a?mode=ro', uri=True)",
        "DB = sqlite3.connect('free/db'); DB.close()",
        "WORDS = open('real/a')",
        "def show(file=sys.stdout): pass",
    ],
)
def test_an_import_may_hold_what_changes_nothing(project, top):
    project.write(top=top)

    project.order()


HELD = []


class Tidy(Actor):
    @method
    def count(self) -> int:
        return 0


class Untidy(Tidy):
    @method
    def count(self) -> int:
        return sum(len(HELD) for _ in "a")


def test_of_a_test_s_module_only_what_its_actor_names_counts():
    with socket.socket(socket.AF_UNIX) as own, Simulated(1) as stage:
        HELD[:] = [own]
        assert stage.ask(stage.add("tidy", Tidy), Tidy.count()) == 0
        with pytest.raises(SimulationEscape, match="the variable HELD uses a socket"):
            stage.ask(stage.add("untidy", Untidy), Untidy.count())


@pytest.mark.costly
def test_a_trial_searches_each_module_that_it_has_loaded(project, capsys):
    project.write(keys=", judges: [./leaking_db.py:holds]")
    Path("leaking_db.py").write_text("OUT = open('real/a', 'a')\ndef holds(actors: dict) -> None: pass")

    assert run(["sim", "app.yaml", "--seed", "1"]) == 3
    assert "leaking_db.py:1: the variable OUT" in capsys.readouterr().out


def test_the_temporary_folder_of_a_test_is_allowed_and_the_fixture_virtual_is_real(project, monkeypatch):
    project.write("Path('real/a').unlink()", "work()")
    shop = importlib.import_module("leaking_shop").Shop
    with in_virtual_time() as stage:
        stage.ask(stage.add("shop", shop), shop.order())
    monkeypatch.undo()

    project.write(f"Path({str(project.folder)!r}, 'real/a').write_text('new')", "work()")
    monkeypatch.syspath_prepend(project.folder)
    project.order()

    assert (project.folder / "real/a").read_text() == "new"


@pytest.mark.costly
@pytest.mark.parametrize(
    ("top", "line"), [("", "os.remove('real/a')"), ("OUT = open('real/a', 'a')", "OUT.write('new'); OUT.flush()")]
)
def test_a_trial_fails_and_can_allow_a_folder(project, capsys, top, line):
    project.write(line, top=top)
    assert run(["sim", "app.yaml", "--seed", "1"]) == 3
    assert "`real_folders` in `sim`" in capsys.readouterr().out
    assert run(["sim", ".zactor/app/sim/seed-1.json", "--shrink"]) == 3
    assert run(["sim", ".zactor/app/sim/seed-1.json", "--story", *([] if top else ["--changes"])]) == 3
    capsys.readouterr()
    assert project.is_unchanged()

    project.write(line, top=top, keys=", real_folders: [real]")
    run(["sim", "app.yaml", "--seed", "1"])
    assert "escape" not in capsys.readouterr().out
    assert not project.is_unchanged()


@pytest.mark.costly
def test_a_replay_ends_before_each_change(project, capsys):
    project.record()
    for line in CHANGES + OTHERS:
        project.write(line, "self.log.info('ordered'); quietly()")
        assert project.replay() == 1, line
        assert "leaking_shop.py:8 uses" in capsys.readouterr().err, line
    project.write("os.remove('real/a')", "try: self.log.info('other')\n        finally: quietly()")
    assert project.replay() == 1
    project.write("os.remove('real/a')", "try: await self.sleep(100)\n        finally: quietly()")
    assert project.replay() != 0
    project.write("OUT.write('new')", "self.log.info('ordered'); work()", "OUT = open('real/a', 'a')")
    assert project.replay() == 1
    gc.collect()
    assert project.is_unchanged()


@pytest.mark.costly
def test_a_replay_reads_real_files_and_can_allow_a_folder(project):
    project.record()
    project.write("Path('free/a').write_text(Path('real/a').read_text())", "self.log.info('ordered'); work()")

    assert project.replay("--real-folder", "free") == 0
    assert Path("free/a").read_text() == "a"
