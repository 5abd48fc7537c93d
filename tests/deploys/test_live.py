"""Releases with real processes: a crash changes no code, one command deploys, and one goes back."""

from __future__ import annotations

import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator

import pytest

from tests.cli.transcript import lines_until
from tests.deploys.project import Project, project_with, until

pytestmark = [pytest.mark.live, pytest.mark.extra]

TELLER = """
import os, pathlib, pkgutil, time, traceback
from zactor import Actor, Message, Ref, Secret, on

class Say(Message[str]):
    pass

class Late(Message[str]):
    pass

class Where(Message[list[str]]):
    pass

class Teller(Actor):
    mark: str = ""
    token: Secret = Secret("")
    written: Secret = Secret("")

    def on_start(self) -> None:
        self.word = "one"

    @on
    def say(self, message: Say) -> str:
        return self.word + self.mark + self.token.reveal() + self.written.reveal() + os.environ.get("API_TOKEN", "")

    @on
    def late(self, message: Late) -> str:
        import plugins
        from late import WORD
        return WORD + ",".join(each.name for each in pkgutil.iter_modules(plugins.__path__))

    @on
    def where(self, message: Where) -> list[str]:
        return [__file__, traceback.extract_stack()[-1].line]  # the first line
"""

OTHER = """
import pathlib, time
from zactor import Actor, Message, on

class Name(Message[str]):
    pass

class Other(Actor):
    def on_start(self) -> None:
        pass

    @on
    def name(self, message: Name) -> str:
        return "other"
"""

TOPOLOGY = """name: told
nodes:
  teller: {kind: ./teller.py:Teller, settings: {mark: "."}}
  other: {kind: ./other.py:Other}
"""

FILES = {"teller.py": TELLER, "other.py": OTHER, "late.py": 'WORD = "early"', "topology.yaml": TOPOLOGY}
FILES |= {"plugins/__init__.py": "", "plugins/a.py": ""}


@pytest.fixture
def project() -> Iterator[Project]:
    with project_with("told", FILES) as made:
        yield made


def test_a_crash_and_a_reboot_change_no_code(project: Project) -> None:
    project.zactor("up -d")
    assert "differ" not in project.zactor("ps").out
    project.edit("teller.py", '"one"', '"two"', "the first line", "the second line")
    project.write({"plugins/b.py": ""})
    (project.folder / "late.py").unlink()
    assert "the files differ from the running code: late.py, teller.py" in project.zactor("ps").out

    (archive,) = project.home.folder.glob("releases/code/*")
    archive.write_bytes(archive.read_bytes().replace(b'"one"', b'"bad"'))
    assert f"{archive}, is damaged" in project.zactor("ps").out
    project.crash("teller")

    assert f"{archive}, was damaged" in project.zactor("logs").out
    assert (project.ask("teller Say"), project.ask("teller Late")) == ("one.", "earlya")
    file, line = project.ask("teller Where")
    assert (file, line.endswith("the first line")) == (str(project.folder / "teller.py"), True)

    project.zactor("down")
    project.write({"topology.yaml": "name: ["})
    (project.folder / "teller.py").unlink()
    project.zactor("up -d --accepted")
    assert project.ask("teller Say") == "one."

    project.zactor("down -t told")
    archive.write_bytes(archive.read_bytes().replace(b'"one"', b'"bad"'))
    assert f"{archive}, is damaged" in project.zactor("up -d --accepted", 1).err


def test_a_module_that_is_imported_later_is_deployed_without_a_restart(project: Project) -> None:
    project.zactor("up -d")
    pids = project.pids()
    project.write({"late.py": 'WORD = "late"'})
    assert "nothing to restart" in project.zactor("restart --changed").out
    project.write({"plugins/b.py": ""})
    assert "no node had to restart" in project.zactor("up --code").out

    assert (project.ask("teller Late"), project.pids()) == ("latea,b", pids)
    assert "nothing to change" in project.zactor("up --code").out
    assert project.outcomes() == ["done"] * 3


def test_a_return_reads_secrets_anew_and_leaves_the_files(project: Project) -> None:
    secrets = '".", token: {file: token}, written: hush1}, env: {API_TOKEN: hush2}}'
    project.edit("topology.yaml", '"."}}', secrets)
    project.write({"token": "hush3"})
    git = "git -c user.name=t -c user.email=t@example.com"
    project.place.shell(f"cd project; git init -q; git add *.py; {git} commit -qm first")
    project.zactor("up -d")
    project.edit("teller.py", '"one"', '"two"')
    project.edit("topology.yaml", '"."', '"!"', "hush1", "hush4", "  other: {kind: ./other.py:Other}\n", "")
    assert "~ teller: new code in teller.py\n~ teller: settings.mark" in project.zactor("up --code --dry-run").out
    assert project.ask("teller Say") == "one.hush3hush1hush2"
    project.zactor("up --code")
    assert project.ask("teller Say") == "two!hush3hush4hush2"

    project.write({"token": "hush5"})
    (project.folder / "other.py").unlink()
    files = project.texts()
    project.zactor("up --back")

    assert (project.ask("teller Say"), project.ask("other Name")) == ("one.hush5hush4hush2", "other")
    assert project.texts() == files
    assert not any(b"hush" in each.read_bytes() for each in project.home.folder.glob("releases/**/*.*"))
    first, second, third = project.rows("runs --releases")
    assert (second["commit"], third["commit"], third["back_to"]) == (first["commit"] + "+", first["commit"], 1)
    assert second["nodes"] == ["other", "teller"]
    assert "no release before" in project.zactor("up --back", 1).err

    project.zactor("down")
    project.zactor("up -d --accepted --set teller.written=hush6")
    assert project.ask("teller Say") == "one.hush5hush6hush2"
    assert "was rolled back" in project.zactor("restart teller").err


def test_what_ran_before_a_deploy_replays_with_the_code_that_ran(project: Project) -> None:
    project.zactor("up -d")
    project.ask("teller Say")
    project.edit("teller.py", '"one"', '"two"')
    project.zactor("up --code")
    project.ask("teller Say")

    assert "--recorded-code" in project.zactor("replay teller", 4).err
    (project.folder / "teller.py").unlink()
    assert project.zactor("replay teller --recorded-code").out.count("1 outputs as recorded") == 2


def test_a_deploy_that_fails_or_is_interrupted_says_so_and_is_finished(project: Project) -> None:
    project.zactor("up -d")
    project.edit("teller.py", '"one"', '"two"')
    project.edit("other.py", "        pass\n", "        pathlib.Path('needed').read_text()\n")
    assert "release 2 has stopped halfway" in project.zactor("up --code", 1).err
    assert "release 2 has stopped halfway" in project.zactor("ps").out
    project.zactor("down")
    assert "halfway" in project.zactor("up -d --accepted").err
    assert (project.ask("teller Say"), project.ask("other Name")) == ("two.", "other")

    waiting = "        while not pathlib.Path('go').exists():\n            time.sleep(0.02)\n"
    project.edit("other.py", "        pathlib.Path('needed').read_text()\n", waiting)
    pid = project.pids()["other"]
    with project.interrupted("up --code", signal.SIGINT) as first:
        until(lambda: project.pids().get("other", pid) != pid)
        assert "waiting for `zactor up --code`" in project.zactor("restart teller --timeout 1s", 124).err
    assert "release 3 has stopped halfway; finish it" in first.stdout.read().decode()

    second = project.place.start("cd project; exec zactor up --code 2>&1")
    project.write({"go": ""})
    assert "nothing to change" in lines_until(second, bool)[0]
    assert project.outcomes() == ["done", "failed", "done"]


def test_plain_up_refuses_a_message_that_would_have_no_handler(project: Project) -> None:
    project.zactor("up -d")
    project.edit("other.py", "class Other(", "class Hint(Message[None]):\n    pass\n\nclass Other(")
    project.write({"other.py": (project.folder / "other.py").read_text() + HINT})
    project.edit(
        "teller.py", "    mark:", "    other: Ref[Hint]\n    mark:", "class Say(", "from other import Hint\nclass Say("
    )
    project.edit("topology.yaml", "Teller, ", "Teller, links: {other: other}, ")
    pids = project.pids()

    assert "up --code" in project.zactor("up", 1).err
    assert project.pids() == pids
    assert "2 restarted" in project.zactor("up --code").out
    assert "2 restarted" in project.zactor("up --back").out


HINT = "\n    @on\n    def hint(self, message: Hint) -> None:\n        pass\n"

SCRIPT = """
import pathlib, sys, zactor
from zactor import Actor, Message, on

class Say(Message[str]):
    pass

class Teller(Actor):
    @on
    def say(self, message: Say) -> str:
        return "one"

if __name__ == "__main__":
    with zactor.launch(__file__) as client:
        print("ready", flush=True)
        sys.stdin.read()
"""


def test_a_python_file_and_a_launched_script_have_releases() -> None:
    with project_with("teller", {"teller.py": SCRIPT}) as project:
        options = {"cwd": project.folder, "env": project.place.environment, "stdout": subprocess.PIPE}
        with subprocess.Popen([sys.executable, "teller.py"], stdin=subprocess.PIPE, **options) as script:
            assert script.stdout.readline() == b"ready\n"
            project.edit("teller.py", '"one"', '"two"')
            project.crash("teller")
            assert project.ask("teller Say") == "one"
        project.zactor("up -d teller.py")
        project.edit("teller.py", '"two"', '"three"')
        project.zactor("up --code teller.py")
        project.zactor("up --back teller.py")
        assert project.ask("teller Say") == "two"
        project.zactor("down")

        shutil.move(project.folder, project.place.folder / "elsewhere")
        project.zactor(f"up -d --back {project.place.folder}/elsewhere/teller.py")
        assert project.ask("teller Say") == "one"


STEPS = """
import importlib.util, pathlib
from zactor import Actor, Message, on

NAMES = []
for path in sorted(pathlib.Path(__file__).with_name("steps").glob("*.py")):
    spec = importlib.util.spec_from_file_location(path.stem, path)
    spec.loader.exec_module(module := importlib.util.module_from_spec(spec))
    NAMES.append(module.NAME)

class Names(Message[list[str]]):
    pass

class Till(Actor):
    @on
    def names(self, _: Names) -> list[str]:
        return NAMES
"""


def test_ps_and_why_warn_of_a_file_from_the_disk_until_it_is_deployed() -> None:
    topology = "name: till\nnodes: {till: {kind: ./till.py:Till}}\n"
    with project_with("till", {"till.py": STEPS, "steps/a.py": "NAME = 'a'", "topology.yaml": topology}) as project:
        project.zactor("up -d")
        assert "WARNING" not in project.zactor("ps").out
        project.write({"steps/b.py": "NAME = 'b'"})
        project.crash("till")

        assert project.ask("till Names") == ["a", "b"]
        for words in ("ps", "why till"):
            assert (
                f"WARNING undeployed_code: {project.folder}/steps/b.py came from the disk" in project.zactor(words).out
            )

        assert "1 restarted" in project.zactor("up --code").out
        assert "WARNING" not in project.zactor("ps").out
        project.write({"steps/a.py": "NAME = 'changed'"})
        project.zactor("up --code")
        assert project.ask("till Names") == ["changed", "b"]
