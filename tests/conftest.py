"""Golden files: `pytest --rewrite` writes them again, so that a change of what people see is read as a diff.

Without a flag, pytest runs the quick and the costly tests. `--quick` and `--costly` choose one of these sets, and
`--all` adds those with the mark `extra`: see `support/choosing.py`. A test that is named by its `::` runs in any case.

No test asserts a time, not even how long hypothesis may take for one example on a busy machine.
"""

from __future__ import annotations

import contextlib
import functools
import gc
import importlib
import os
import re
import shlex
import signal
import sys
from collections.abc import Callable, Generator, Iterator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

from tests.support import core_alone, invariants, shares, systems, user_modules
from tests.support.choosing import COSTLY, KUBERNETES, QUICK, UNPINNED, Part, gate_among, read_part, set_of
from tests.support.collecting import calm_collector
from tests.support.costs import Costs
from zactor.live.interpreter.collector import COLLECT_AFTER
from zactor.system.support import IS_LINUX
from zactor.values.secrets import error_texts, masking

gc.set_threshold(COLLECT_AFTER, 20, 100)  # already while tests are imported: see `pytest_collection_finish`

os.environ["PYTHON_CPU_COUNT"] = "1"  # the tests use all cores already, so `zactor sim` would gain nothing by workers

PART = pytest.StashKey[Part | str | None]()
SET = pytest.StashKey[str | None]()

EXTRA_TIMEOUT_S = 3 * 3600
"""The time limit of a test outside the gate. Some of these run a whole set of tests. pyproject.toml limits the rest."""

UNTIMED = settings(settings(), deadline=None, suppress_health_check=[HealthCheck.too_slow])

settings.register_profile("thorough", parent=UNTIMED)
settings.register_profile("zactor", parent=UNTIMED, max_examples=50, derandomize=True)
settings.load_profile("zactor")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--rewrite", action="store_true", help="write golden files again instead of comparing with them")
    parser.addoption(f"--{QUICK}", action="store_true", help="run only the tests without a mark `costly` or `extra`")
    parser.addoption(f"--{COSTLY}", action="store_true", help="run only the tests with the mark `costly`")
    parser.addoption("--all", action="store_true", help="run also what takes minutes, or needs more programs")
    parser.addoption("--part", help=f"run one part of the tests: 2/4, {KUBERNETES} or {UNPINNED}")
    parser.addoption(
        "--invariants", choices=("all", "some", "none"), default="some", help="the turns after which rules are checked"
    )


def pytest_configure(config: pytest.Config) -> None:
    """With `--all`, properties are tried with twice as many examples, and with other ones in each run.

    `nohup`, and a shell without job control, start a program with signals ignored, and its children inherit that. They
    inherit no handler, so one that does nothing takes its place.
    """
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    for number in (signal.SIGHUP, signal.SIGQUIT):
        if signal.getsignal(number) is signal.SIG_IGN:
            signal.signal(number, lambda *_: None)
    if config.getoption("--all"):
        settings.load_profile("thorough")
    else:
        _keep_examples_the_same(config)
    part = config.getoption("--part")
    config.stash[PART] = None if part is None else read_part(part)
    config.stash[SET] = _chosen_set(config)
    if hasattr(config, "workerinput"):
        return
    if config.stash[SET] or config.getoption("--all"):
        config.pluginmanager.register(Costs())
    if _has_shares(config) and config.getoption("numprocesses", None):
        config.pluginmanager.register(shares.Shares(config))


def _chosen_set(config: pytest.Config) -> str | None:
    flags = [name for name in (QUICK, COSTLY, "all") if config.getoption(name)]
    if len(flags) > 1:
        raise pytest.UsageError(f"--{flags[0]} and --{flags[1]} exclude each other: give one of them")
    return next((name for name in flags if name != "all"), None)


def _has_shares(config: pytest.Config) -> bool:
    """Whether the run is a whole set. Files that are named go to each worker, whatever `pytest_ignore_collect` says."""
    return config.stash[SET] is not None and not config.getoption("file_or_dir")


def _keep_examples_the_same(config: pytest.Config) -> None:
    """Keep Hypothesis from drawing the constants of imported modules, for which it has no setting.

    With them, the examples of a test would depend on each number in the source, and on the tests that ran before it.
    """
    patches = pytest.MonkeyPatch()
    patches.setattr(providers, "_get_local_constants", providers.Constants)
    config.add_cleanup(patches.undo)


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Leave out the files of other sets, parts and workers, and with `-k` those that cannot have such a test.

    To import all is slow.
    """
    if not IS_LINUX and systems.is_linux_folder(collection_path):
        return True
    if not core_alone.HAS_PLATFORM and core_alone.needs_platform(collection_path):
        return True
    if collection_path.match("test_*.py"):
        if not _is_in_part(collection_path, config):
            return True
        if _has_shares(config) and not shares.is_for_this_process(collection_path, config.stash[SET], config):
            return True
    words = _words(config.getoption("keyword"))
    if collection_path.suffix != ".py" or not words or collection_path in _files_with(words):
        return None
    return True


def _is_in_part(file: Path, config: pytest.Config) -> bool:
    part = config.stash[PART]
    if part == KUBERNETES:
        return file.parent.name == KUBERNETES
    if part == UNPINNED:
        return file.stem == f"test_{UNPINNED}"
    return part is None or part.has(file.relative_to(config.rootpath).as_posix())


def _words(expression: str) -> frozenset[str]:
    """The words of which a test must have one; none where that cannot be told by them."""
    words = frozenset(re.findall(r"\w+", expression.lower())) - {"and", "or"}
    return words if re.fullmatch(r"[\w ()]*", expression) and "not" not in words else frozenset()


@functools.cache
def _files_with(words: frozenset[str]) -> frozenset[Path]:
    """The files of tests with a word in their path, their text, or beside them, where names of cases may stand.

    All files if there is none: then the word is made while tests are collected.
    """
    folders = [Path(__file__).parent, *(path for path in Path(__file__).parent.rglob("*") if path.is_dir())]
    everything: set[Path] = set()
    found: set[Path] = set()
    for folder in folders:
        texts = {path: f"{path.relative_to(folders[0])}\n{path.read_text()}".lower() for path in folder.glob("*.py")}
        beside = any(word in text for path, text in texts.items() if path.stem[:5] != "test_" for word in words)
        everything.update(texts)
        found.update(path for path, text in texts.items() if beside or any(word in text for word in words))
    return frozenset(found or everything)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Leave out the tests that this run does not have. A test that an argument names by its `::` always runs."""
    if unstable := next((item for item in items if " at 0x" in item.name), None):
        raise pytest.UsageError(f"{unstable.nodeid} has an address in its id, so the workers of --all would differ")
    usable = [item for item in items if IS_LINUX or not systems.needs_linux(item)]
    if not core_alone.HAS_PLATFORM:
        usable = [item for item in usable if not item.get_closest_marker("platform")]
    if config.stash[PART] == KUBERNETES:
        wanted = [item for item in usable if item.get_closest_marker("cluster")]
    else:
        wanted = [item for item in usable if not item.get_closest_marker("cluster")]
        if not config.getoption("--all") and config.stash[PART] != UNPINNED:
            wanted = gate_among(wanted)
        if config.stash[SET]:
            wanted = [item for item in wanted if set_of(item) == config.stash[SET]]
    chosen = {*wanted, *_named(usable, config)}
    config.hook.pytest_deselected(items=[item for item in items if item not in chosen])
    items[:] = [item for item in items if item in chosen]
    if config.getoption("timeout") is None:
        for item in set(items) - {each for each in gate_among(usable) if not each.get_closest_marker("cluster")}:
            item.add_marker(pytest.mark.timeout(EXTRA_TIMEOUT_S))


def _named(items: list[pytest.Item], config: pytest.Config) -> list[pytest.Item]:
    """The tests that an argument names by its `::`, with all their cases."""
    found = []
    for file, _, name in (word.partition("::") for word in config.args if "::" in word):
        path = (config.invocation_params.dir / file).resolve()
        is_named = re.compile(rf"{re.escape(name)}($|\[|::)").match
        found += [item for item in items if is_named(item.nodeid.partition("::")[2]) and item.path.resolve() == path]
    return found


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    """Print the commands that repeat what has failed."""
    if not IS_LINUX:
        terminalreporter.line(systems.NOTICE)
    reports = [*terminalreporter.getreports("failed"), *terminalreporter.getreports("error")]
    if not reports:
        return
    terminalreporter.section("to repeat")
    thoroughly = " --all" if config.getoption("--all") else ""
    for test in dict.fromkeys(report.nodeid for report in reports):
        terminalreporter.line(f"bin/test{thoroughly} {shlex.quote(test)}")


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """A test file that loads an example while it is collected does not take the names of that example's neighbours."""
    with user_modules.restored_path():
        return (yield)


def pytest_collection_finish() -> None:
    """Tests are not garbage: Python's collector need not look at them again and again."""
    calm_collector()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup(item: pytest.Item) -> Generator[None, object, object]:
    with invariants.checking(_checked_turns(item)):
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, object, object]:
    """A test fails if a class of zactor has broken one of its rules meanwhile: see `support/invariants.py`."""
    expected = [name for mark in item.iter_markers("invariants_of") for name in mark.args]
    with invariants.checking(_checked_turns(item), expected):
        return (yield)


def _checked_turns(item: pytest.Item) -> invariants.Turns:
    return "none" if item.get_closest_marker("no_invariants") else item.config.getoption("--invariants")


@pytest.fixture(scope="module", autouse=True)
def user_modules_of_this_file_only() -> Iterator[None]:
    """Each test file may have its own `shop.py`, whichever tests ran before it in this process."""
    with user_modules.forgotten_afterwards():
        yield


@pytest.fixture(scope="module", autouse=True)
def secrets_of_this_file_only() -> Iterator[None]:
    """A process masks each secret that it has seen. So a secret of one test file would change the logs of the next."""
    with pytest.MonkeyPatch.context() as patch:
        for name in ("_of_settings", "_revealed", "forms"):
            patch.setattr(masking.known, name, getattr(masking.known, name).copy())
        patch.setattr(masking, "_errors", {})
        patch.setattr(error_texts, "_shown", {})
        yield


@pytest.fixture(scope="session", autouse=True)
def no_trouble_of_our_own_variables() -> Iterator[None]:
    with user_modules.unwatched_tests():
        yield


@pytest.fixture(scope="session", autouse=True)
def guarded_modules_stay() -> None:
    """The guard patches these once. pytester would drop them again if one of its runs were the first to import them."""
    for name in ("dbm.gnu", "dbm.ndbm", "sqlite3"):
        with contextlib.suppress(ImportError):
            importlib.import_module(name)


@pytest.fixture(scope="module", autouse=True)
def no_tracer_left_on(request: pytest.FixtureRequest) -> Iterator[None]:
    """A tracer or profiler that stays on would switch off the invariants of all later tests."""
    was_measured = invariants.is_measured()
    tracer = sys.gettrace()
    profiler = sys.getprofile()
    yield
    is_measured = invariants.is_measured()
    sys.settrace(tracer)
    sys.setprofile(profiler)
    assert was_measured or not is_measured, f"{request.path.name} has left a tracer, a profiler or tracemalloc on"


@pytest.fixture
def thorough(request: pytest.FixtureRequest) -> bool:
    """Whether `--all` is wanted: for tests that draw as many examples as there is time for."""
    return bool(request.config.getoption("--all"))


@pytest.fixture
def golden(request: pytest.FixtureRequest) -> Callable[[Path, str], None]:
    """Compares a text with a golden file, or makes it that file."""

    def compare(path: Path, text: str) -> None:
        if request.config.getoption("--rewrite"):
            path.write_text(text)
        test = request.path.relative_to(request.config.rootpath)
        assert text == path.read_text(), f"{path.name} has changed; if that is right: bin/test --rewrite {test}"

    return compare
