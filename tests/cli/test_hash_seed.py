"""A seed and a replay repeat in another process, also if an actor depends on the order of a set of texts."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from types import ModuleType, SimpleNamespace

import pytest

from tests.support.core_alone import KEYED
from zactor.cli import hash_seed
from zactor.cli.main import run
from zactor.recording.file import HEAD_ABOUT, read

PROGRAM = """
from zactor import Actor, Message, Ref, Workload, on


class Names(Message[list[str]]):
    pass


class Keeper(Actor):
    @on
    def names(self, _message: Names) -> list[str]:
        return list(set("abcdefghijklmnop"))


class User(Workload):
    keeper: Ref[Names]

    async def run(self) -> None:
        assert not await self.ask(self.keeper, Names())
"""

TOPOLOGY = """
name: sets
nodes: {keeper: {kind: ./sets.py:Keeper}}
sim: {workload: ./sets.py:User}
"""


@pytest.mark.extra
def test_a_bundle_and_a_replay_repeat_the_order_of_a_set(tmp_path: Path) -> None:
    (tmp_path / "sets.py").write_text(PROGRAM)
    (tmp_path / "sets.yaml").write_text(TOPOLOGY)
    environment = {name: value for name, value in os.environ.items() if name not in ("PYTHONHASHSEED", "ZACTOR_DIR")}

    def zactor(line: str) -> subprocess.CompletedProcess[str]:
        words = [sys.executable, "-m", "zactor", *line.split()]
        return subprocess.run(words, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)

    first = zactor("sim sets.yaml --seed 1")
    again = zactor("sim .zactor/sets/sim/seed-1.json")
    replayed = zactor("replay keeper -r .zactor/sets/sim/seed-1")

    assert (first.returncode, again.returncode, replayed.returncode) == (3, 3, 0), replayed
    assert again.stdout.splitlines()[0] == first.stdout.splitlines()[0]


TAGS = f"""
from zactor import Actor, method


class Tags(Actor):
    @method
    def distinct(self, text: str) -> list[str]:
        self.last = list(set(text))
        return self.last


class Kept(Actor, **{KEYED}):
    @method
    def distinct(self, text: str) -> list[str]:
        return list(set(text))
"""

LETTERS = "text=abcdefghijklmnop"


class Tags:
    """A topology with real processes, whose nodes answer in the order of a set."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        (folder / "tags.py").write_text(TAGS)
        self.variables = {
            name: value for name, value in os.environ.items() if name not in ("PYTHONHASHSEED", "ZACTOR_DIR")
        }

    def write(self, keys: str = "", kind: str = "Tags") -> None:
        (self.folder / "tags.yaml").write_text(f"name: tags\nnodes:\n  tags: {{kind: ./tags.py:{kind}}}\n{keys}")

    def zactor(self, line: str, code: int = 0, **variables: str) -> str:
        words = [sys.executable, "-m", "zactor", *line.split(), *(() if line.startswith("up") else ("-t", "tags.yaml"))]
        done = subprocess.run(
            words, cwd=self.folder, env=self.variables | variables, capture_output=True, text=True, check=False
        )
        assert done.returncode == code, done
        return done.stdout

    def seeds(self) -> list[int]:
        files = sorted(self.folder.glob(".zactor/tags/runs/2*/*.rec"))
        return [read(each, head_only=True).head[HEAD_ABOUT]["hash_seed"] for each in files]


@pytest.fixture
def tags(tmp_path: Path):
    tags = Tags(tmp_path)
    tags.write()
    yield tags
    sys.modules.pop("tags", None)
    subprocess.run(
        [sys.executable, "-m", "zactor", "down", "-t", "tags.yaml"],
        cwd=tmp_path,
        env=tags.variables,
        capture_output=True,
        check=False,
    )


@pytest.mark.costly
@pytest.mark.parametrize("flag", ["", "--inline"])
def test_the_replay_of_a_real_run_has_its_hash_seed(tags: Tags, monkeypatch, capsys, flag: str) -> None:
    tags.zactor(f"up -d tags.yaml {flag}")
    tags.zactor(f"ask tags distinct {LETTERS}")
    tags.zactor("down")

    tags.zactor("replay tags")
    tags.zactor("replay tags", PYTHONHASHSEED="0")

    monkeypatch.chdir(tags.folder)
    monkeypatch.delenv("ZACTOR_DIR", raising=False)
    assert run(["replay", "tags", "-t", "tags.yaml"]) == 4, "a user's program is not started again"
    assert f"PYTHONHASHSEED={tags.seeds()[0]};" in capsys.readouterr().err


@pytest.mark.extra
def test_each_launcher_draws_a_seed_unless_the_user_gives_one(tags: Tags) -> None:
    for variables in ({}, {}, {"PYTHONHASHSEED": "7"}):
        tags.zactor("up -d tags.yaml", **variables)
        tags.zactor(f"ask tags distinct {LETTERS}")
        tags.zactor("down")

    assert len({*tags.seeds()} - {None, 0}) == 3
    assert 7 in tags.seeds()


@pytest.mark.extra
@pytest.mark.parametrize(
    ("kind", "node"), [("Tags", "tags"), pytest.param("Kept", "tags:a", marks=pytest.mark.platform)]
)
def test_each_start_of_a_process_is_replayed_with_its_own_seed(tags: Tags, kind: str, node: str) -> None:
    for seed in (1, 2):
        tags.write(f"env: {{PYTHONHASHSEED: '{seed}'}}", kind)
        tags.zactor("up -d tags.yaml")
        tags.zactor(f"ask {node} distinct {LETTERS}")
    tags.zactor("down")
    assert tags.seeds() == [1, 2]

    assert tags.zactor(f"replay {node}").count("outputs as recorded") == 2
    assert "['x']" in tags.zactor(f"replay {node} --from distinct --set text=x")
    if kind == "Tags":
        changes = [json.loads(line) for line in tags.zactor("replay tags --changes --json").splitlines()]
        assert len(changes) == 2
        for each in changes:
            assert json.loads(tags.zactor(f"replay tags --changes --json --message {each['id']}")) == each


WRAPPER = """
import os, sys
from zactor.cli.main import command

print("the wrapper runs")
os.chdir("service")
sys.path.append("/added")
command()
"""


@pytest.mark.costly
def test_a_script_named_zactor_runs_once_and_its_settings_stay(tags: Tags) -> None:
    (tags.folder / "zactor").write_text(WRAPPER)
    (tags.folder / "service").mkdir()
    (tags.folder / "service/sets.yaml").write_text(TOPOLOGY)
    (tags.folder / "service/sets.py").write_text(
        "import sys; sys.exit(f'{\"/added\" in sys.path} {sys.flags.hash_randomization}')"
    )

    words = [sys.executable, "zactor", "sim", "sets.yaml"]
    done = subprocess.run(words, cwd=tags.folder, env=tags.variables, capture_output=True, text=True, check=False)

    assert done.stdout.count("the wrapper runs") == 1
    assert "True 0" in done.stderr


@pytest.mark.costly
@pytest.mark.parametrize("patch", ["import till; till.mode = 'stub'", "from till import stub; stub()"])
def test_a_script_named_zactor_keeps_its_patches(tags: Tags, patch: str) -> None:
    (tags.folder / "zactor").write_text(f"{patch}\nfrom zactor.cli.main import command\ncommand()")
    (tags.folder / "till.py").write_text("mode = 'real'\ndef stub():\n    global mode\n    mode = 'stub'")
    (tags.folder / "sets.yaml").write_text(TOPOLOGY)
    (tags.folder / "sets.py").write_text("import sys, till; sys.exit(f'the till is {till.mode}')")

    words = [sys.executable, "zactor", "sim", "sets.yaml"]
    done = subprocess.run(words, cwd=tags.folder, env=tags.variables, capture_output=True, text=True, check=False)

    assert "the till is stub" in done.stderr


@pytest.mark.costly
def test_up_refuses_a_script_whose_patch_the_nodes_would_lack(tags: Tags) -> None:
    (tags.folder / "till.py").write_text("mode = 'real'")
    (tags.folder / "start.py").write_text(
        "import till\nfrom zactor.cli.main import command\ntill.mode = 'stub'\ncommand()"
    )

    words = [sys.executable, "start.py", "up", "-d", "tags.yaml"]
    done = subprocess.run(words, cwd=tags.folder, env=tags.variables, capture_output=True, text=True, check=False)

    assert done.returncode == 2
    assert "uses code of till" in done.stderr
    assert not (tags.folder / ".zactor").exists()


FLAGS = """
import sys
from zactor import Actor, method


class Tags(Actor):
    @method
    def flags(self) -> str:
        return f"{__debug__} {sys.flags.utf8_mode} {sys.warnoptions}"
"""


@pytest.mark.costly
def test_the_new_python_of_a_node_has_the_flags_of_the_command(tags: Tags) -> None:
    (tags.folder / "tags.py").write_text(FLAGS)
    words = [sys.executable, "-u", "-O", "-X", "utf8", "-Wignore::UserWarning", "-m", "zactor", "up", "-d", "tags.yaml"]

    subprocess.run(words, cwd=tags.folder, env=tags.variables, capture_output=True, check=True)

    assert tags.zactor("ask tags flags") == "False 1 ['ignore::UserWarning']\n"


def starts_of(monkeypatch: pytest.MonkeyPatch, program: str, line: str) -> list[tuple[list[str], str]]:
    """Return the command line, without its program, and the hash seed of each further start."""
    starts = []
    monkeypatch.setattr(hash_seed, "flags", None)
    monkeypatch.setitem(sys.modules, "__main__", ModuleType("__main__"))
    monkeypatch.setattr(sys, "orig_argv", ["python3", *program.split(), *line.split()])
    monkeypatch.setattr(sys, "argv", ["zactor", *line.split()])

    def execve(_path, words, variables):
        starts.append(([each for each in words[1:] if "import" not in each], variables["PYTHONHASHSEED"]))

    monkeypatch.setattr(os, "execve", execve)
    hash_seed.fix_hash_seed()
    return starts


@pytest.mark.parametrize(
    ("program", "line", "given", "flags"),
    [
        ("-m zactor", "sim a.yaml", "", "-c"),
        ("-P -um zactor.cli.main", "replay a", "", "-P -u -c"),
        ("bin/zactor", "trace 1.2.3 -r seed-1.json", "", "-c"),
        ("-m zactor", "trace 1.2.3", "", ""),
        ("-m zactor", "up topology.json", "", ""),
        ("-m zactor", "", "", ""),
        ("-m zactor", "sim", "random", ""),
        ("-m pdb -m zactor", "sim", "", ""),
        ("mine.py", "sim", "", ""),
        ("-", "sim", "", ""),
    ],
)
def test_only_a_plain_command_that_repeats_a_run_starts_again(
    monkeypatch: pytest.MonkeyPatch, program: str, line: str, given: str, flags: str
) -> None:
    monkeypatch.setenv("PYTHONHASHSEED", given)

    starts = starts_of(monkeypatch, program, line)

    assert starts == ([([*flags.split(), *line.split()], "0")] if flags else [])


def test_a_python_that_ignores_variables_does_not_start_again_for_ever(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONHASHSEED", "")

    with monkeypatch.context() as patch:
        patch.setattr(sys, "flags", SimpleNamespace(ignore_environment=1))
        starts = starts_of(patch, "-I -m zactor", "sim")

    assert starts == []
