"""Programs and processes of earlier versions find modules, names and messages by the names that they know."""

from __future__ import annotations

import importlib
import pkgutil
import subprocess
import sys
from pathlib import Path

import pytest

import nodes
import zactor
from zactor.errors import Failure
from zactor.message import Message
from zactor.moved import MOVED
from zactor.moved.modules import STORED_NAMES
from zactor.moved.names import RENAMED
from zactor.values.classes import class_named, without_imports
from zactor.values.stored import dumps

pytestmark = pytest.mark.costly

HERE = Path(__file__).parent


def test_an_old_name_is_the_same_module():
    for name, today in MOVED.items():
        module = importlib.import_module(today)
        assert importlib.import_module(name) is module, name
        assert module.__spec__.name == today


def test_classes_and_functions_of_the_platform_are_stored_by_the_module_names_of_0_3():
    assert zactor.RunStatus.__module__ == "zactor.workflows.messages"
    assert zactor.start_of.__module__ == "zactor.workflows.messages"
    assert zactor.Limit.__module__ == "zactor.jobs.limit"
    assert b"zactor.durability.feeds.messages" in dumps(zactor.Missed(1))
    for name, path in STORED_NAMES.items():
        assert importlib.import_module(path).__name__ == name


def test_an_old_package_has_its_old_modules_as_attributes():
    program = (
        "import zactor; zactor.Erasure; import zactor.clients.erasure; zactor.clients.erasure.Erasure;"
        "from zactor.entities import host, feeds; from zactor.workflows import limits;"
        "import zactor.durability.scans.pages; old = zactor.durability.scans.pages;"
        "from zactor.stateful.sql.scans.pages import PageWriter; assert old.PageWriter is PageWriter"
    )

    assert subprocess.run([sys.executable, "-P", "-c", program], capture_output=True, text=True).stderr == ""


def test_every_name_of_the_earlier_versions_can_be_imported():
    missing = []
    for line in (HERE / "names.txt").read_text().splitlines()[1:]:
        name, *names = line.split()
        module = importlib.import_module(name)
        missing += [f"{name}.{each}" for each in names if each[0] != "-" and not hasattr(module, each)]

    assert missing == []


def test_no_wire_name_changes_and_each_new_one_is_noted(golden):
    shipped = {
        each.wire
        for package in (zactor, nodes)
        for found in pkgutil.walk_packages(package.__path__, f"{package.__name__}.")
        if "-" not in found.name  # compiled files
        if found.name != "zactor.launchers.backup.sftp"  # it needs paramiko, and has no message
        for module in [importlib.import_module(found.name)]
        for each in vars(module).values()
        if isinstance(each, type) and issubclass(each, Message | Failure) and each.__module__ == module.__name__
    }

    assert set((HERE / "wire_names.txt").read_text().split()) - shipped == set()
    golden(HERE / "wire_names.txt", "".join(f"{name}\n" for name in sorted(shipped)))


def test_a_stored_class_is_found_under_its_old_module_and_name(monkeypatch):
    from zactor.replication import WatchAnswer

    monkeypatch.delitem(sys.modules, "zactor.statemachine", raising=False)
    with without_imports():
        assert class_named("zactor.statemachine", "Told") is WatchAnswer


def test_each_renamed_thing_has_its_old_name_in_its_module():
    for name, renames in RENAMED.items():
        names = vars(importlib.import_module(name))  # as `from MODULE import *` reads them
        for old, today in renames.items():
            assert names[old] is names[today], f"{name}.{old}"


FIND_STORED_CLASSES = """
import importlib
from zactor.moved import MOVED
from zactor.moved.names import RENAMED
from zactor.recording.objects import find_class
from zactor.values.classes import class_named

count = 0
for stored, module in [*MOVED.items(), *zip(RENAMED, RENAMED)]:
    for old, today in RENAMED.get(module, {}).items():
        found = class_named(stored, old)
        kind = getattr(importlib.import_module(module), today)
        if isinstance(kind, type):
            assert found is kind, (stored, old)
            assert find_class(stored, old) is kind, (stored, old)
            count += 1
print(count)
"""


@pytest.mark.extra
def test_a_new_process_finds_each_stored_or_recorded_class_by_its_old_module_and_name():
    done = subprocess.run([sys.executable, "-P", "-c", FIND_STORED_CLASSES], capture_output=True, text=True)

    assert done.stderr == ""
    assert int(done.stdout) > 300


def test_old_names_are_there_beside_another_package_called_nodes(tmp_path):
    (tmp_path / "nodes").mkdir()
    (tmp_path / "nodes" / "__init__.py").touch()
    program = "import zactor; from nodes.hello import Caller; print(Caller.__name__)"

    done = subprocess.run([sys.executable, "-c", program], cwd=tmp_path, capture_output=True, text=True)

    assert done.stdout == "GreetingCaller\n", done.stderr


def test_the_modules_that_units_manifests_and_other_hosts_start_stay_where_they_are():
    started = "launchers/hand live/main live/prepared kubernetes/pod cli/main"
    for name in started.split():
        assert '\nif __name__ == "__main__":' in Path(zactor.__file__).parent.joinpath(f"{name}.py").read_text(), name


def test_python_runs_a_module_by_its_old_name():
    done = subprocess.run(
        [sys.executable, "-P", "-m", "zactor.debug.compile"], env={"CC": "false"}, capture_output=True, text=True
    )

    assert done.stderr.startswith("the C code was not compiled")
