"""Stored data and other processes find zactor's classes by names that never change, wherever the modules lie.

`stored_names.txt` has the name under which each class is written, and `stored_aliases.txt` has the other names that a
release has written. Remove a name only together with its class, and only if no stored data can hold that class.
"""

from __future__ import annotations

import dataclasses
import inspect
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

import zactor
from tests.support.own_classes import own_modules, storable_classes
from zactor import stored_names
from zactor.errors import Failure, is_own_module
from zactor.message import Message
from zactor.recording.objects import find_class
from zactor.recording.values import extension, freeze, thaw
from zactor.sim.bounds import constant_of
from zactor.stateful.durable.stored_errors import StoredError, error_from, stored_error
from zactor.stateful.introspection.step_functions import RealCall
from zactor.stored_names import PRESENT_PATHS, STORED_PATHS, WRITTEN_PATHS, stored_name_of
from zactor.topology.trial_reader import bound_tables
from zactor.values.storing.changes import are_current, classes_named_in, shapes_of
from zactor.values.storing.stored import dumps, loads
from zactor.values.types.classes import class_named

HERE = Path(__file__).parent


def public_functions() -> list[object]:
    """Return the functions that a user may run as a step."""
    public = [getattr(module, name) for module in (zactor, *own_modules()) for name in getattr(module, "__all__", ())]
    return [each for each in public if inspect.isfunction(each) and is_own_module(each.__module__)]


def listed(file: str) -> set[tuple[str, str]]:
    lines = map(str.split, (HERE / file).read_text().splitlines())
    return {(module, name) for module, *names in lines for name in names}


def as_lines(names: set[tuple[str, str]]) -> str:
    by_module: dict[str, list[str]] = {}
    for module, name in sorted(names):
        by_module.setdefault(module, []).append(name)
    return "".join(f"{module} {' '.join(each)}\n" for module, each in by_module.items())


def test_each_module_has_its_true_name():
    assert [each.__spec__.name for each in own_modules() if each.__name__ != each.__spec__.name] == []


def test_each_class_that_can_be_stored_and_each_public_function_has_a_row():
    without_row = {
        each.__module__
        for each in (*storable_classes(), *public_functions())
        if STORED_PATHS.keys().isdisjoint((each.__module__, f"{each.__module__}.{each.__qualname__.split('.')[0]}"))
    }

    assert without_row == set(), "add these modules to zactor/stored_names.py"


def test_each_row_leads_to_a_module_or_a_class_of_its_own():
    places = {each.__name__ for each in own_modules()} | {"zactor.launchers.backup.sftp"}
    places |= {f"{kind.__module__}.{kind.__qualname__}" for kind in storable_classes()}

    assert set(PRESENT_PATHS.values()) - places == set(), "edit these rows in zactor/stored_names.py"
    assert len(STORED_PATHS) == len(PRESENT_PATHS), "two rows lead to one place: give rows to the classes instead"


def test_no_stored_name_changes_and_each_new_one_is_noted(golden):
    written = {stored_name_of(kind): kind for kind in storable_classes()}

    assert listed("stored_names.txt") - written.keys() == set()
    assert [name for name, kind in written.items() if class_named(*name) is not kind] == []
    golden(HERE / "stored_names.txt", as_lines(set(written)))


def test_each_name_that_a_release_has_written_leads_to_its_class():
    storable = set(storable_classes())
    aliases = listed("stored_aliases.txt")

    assert [each for each in aliases if class_named(*each) not in storable] == []
    assert [each for each in aliases if find_class(*each) is not class_named(*each)] == []
    assert class_named("zactor.statemachine", "Told") is zactor.replication.WatchAnswer


def test_each_bound_that_a_bundle_may_name_has_a_row():
    bounds = [bound for table in bound_tables().values() for bound in table]
    modules = {constant_of(bound)[0].__name__ for bound in bounds}

    assert modules - STORED_PATHS.keys() == set()
    assert {bound.rpartition(".")[0] for bound in bounds} - PRESENT_PATHS.keys() - WRITTEN_PATHS.keys() == set()
    assert constant_of("zactor.replication.sessions.PART_SIZE")[0].__name__.endswith(".session_records")


def test_no_wire_name_changes_and_each_new_one_is_noted(golden):
    shipped = {kind.wire for kind in storable_classes() if issubclass(kind, Message | Failure)}

    assert set((HERE / "wire_names.txt").read_text().split()) - shipped == set()
    golden(HERE / "wire_names.txt", "".join(f"{name}\n" for name in sorted(shipped)))


def test_each_writer_uses_the_stored_name_and_each_reader_follows_it():
    missed = zactor.Missed(1)
    shapes = shapes_of([zactor.Missed])

    assert zactor.Missed.__module__ == "zactor.stateful.feeds.messages"
    assert b"zactor.durability.feeds.messages" in dumps(missed)
    assert (loads(dumps(missed)), classes_named_in(dumps(missed))) == (missed, {zactor.Missed})
    assert (list(shapes), are_current(shapes)) == (["zactor.durability.feeds.messages:Missed"], True)
    assert b"zactor.durability.feeds.messages" in freeze(missed).data
    assert thaw(msgspec.msgpack.decode(msgspec.msgpack.encode(freeze(missed)), ext_hook=extension)) == missed
    assert RealCall(zactor.start_of, (), {}).path == "zactor.workflows.messages.start_of"


def test_an_exception_is_stored_under_the_stored_name_of_its_class():
    content = stored_error(zactor.NotStorable("no"))

    assert StoredError.read(content).classes[0] == ("zactor.durability.outcomes", "NotStorable")
    assert type(error_from(content)) is zactor.NotStorable


@pytest.fixture
def forget_names() -> Iterator[None]:
    caches = (stored_names.stored_name, stored_names.present_name)
    for each in caches:
        each.cache_clear()
    yield
    for each in caches:
        each.cache_clear()


@dataclasses.dataclass
class Moved:
    count: int


def test_the_row_of_a_class_comes_before_that_of_its_module(monkeypatch, forget_names):
    monkeypatch.setitem(PRESENT_PATHS, "zactor.errors.Former", f"{__name__}.Moved")
    monkeypatch.setitem(STORED_PATHS, f"{__name__}.Moved", "zactor.errors.Former")

    assert stored_name_of(Moved) == ("zactor.errors", "Former")
    assert loads(dumps(Moved(3))) == Moved(3)


def run(program: str, folder: Path) -> str:
    done = subprocess.run([sys.executable, "-c", program], cwd=folder, capture_output=True, text=True)
    assert done.stderr == ""
    return done.stdout


def test_a_class_in_a_users_own_package_nodes_keeps_a_name_that_one_of_ours_had(tmp_path):
    (tmp_path / "nodes/files").mkdir(parents=True)
    (tmp_path / "nodes/__init__.py").touch()
    (tmp_path / "nodes/files/__init__.py").touch()
    (tmp_path / "nodes/files/folders.py").write_text("class Report: ...\n")
    program = "from zactor.values.types.classes import class_named; print(class_named('nodes.files.folders', 'Report'))"

    assert run(program, tmp_path) == "<class 'nodes.files.folders.Report'>\n"


def test_the_import_of_zactor_adds_one_finder_and_a_stored_name_is_no_module(tmp_path):
    program = """if True:
        import sys
        before = len(sys.meta_path)
        import zactor
        print(len(sys.meta_path) - before)
        try:
            import zactor.durability
        except ModuleNotFoundError as error:
            print(error)
    """

    assert run(program, tmp_path) == "1\nNo module named 'zactor.durability'\n"


def test_the_modules_that_units_manifests_and_other_hosts_start_stay_where_they_are():
    started = "launchers/hand live/main live/prepared kubernetes/pod cli/main"
    for name in started.split():
        assert '\nif __name__ == "__main__":' in Path(zactor.__file__).parent.joinpath(f"{name}.py").read_text(), name
