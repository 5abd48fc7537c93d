"""The pinned versions fit the package, and its wheel works in an empty folder, with old and new dependencies."""

from __future__ import annotations

import os
import re
import runpy
import subprocess
import sys
import tomllib
from contextlib import contextmanager
from importlib.metadata import packages_distributions

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from packaging.version import Version
from ruamel.yaml import YAML

from tests.cli.transcript import Place
from tests.docs.pages import LADDER, ROOT, examples, page_of
from tests.docs.reader import Reader, commands, edit, fits
from tests.docs.test_ladder import blocks_of
from tests.docs.test_tutorial import ON_ONE_COMPUTER, on_a_free_port
from tests.support.ports import free_port
from tests.support.pythons import by_version
from zactor.cli.examples import example_files
from zactor.topology.plugins.import_scan import imports_in
from zactor.topology.plugins.libraries import LIBRARIES

FILE = tomllib.loads((ROOT / "pyproject.toml").read_text())
PROJECT = FILE["project"]
GROUPS = PROJECT["optional-dependencies"] | FILE["dependency-groups"]


def required(*extras):
    groups = [PROJECT["dependencies"], *(GROUPS[extra] for extra in extras)]
    return [Requirement(line) for group in groups for line in group]


def test_each_dependency_is_pinned_within_its_range():
    pinned = pins()

    for wanted in required("http", "s3", "view", "test", "bench"):
        name = canonicalize_name(wanted.name)
        found = [each.version for pin in pinned if pin.name == name for each in pin.specifier]
        assert found, f"{wanted} is not pinned: run bin/pin"
        assert all(version in wanted.specifier for version in found), f"{wanted} is pinned at {found}: run bin/pin"


def pins():
    lines = (ROOT / "bin" / "constraints.txt").read_text().splitlines()
    return [Requirement(line) for line in lines if not line.startswith("#")]


def lowest(*extras):
    wanted = required(*extras)
    found = [f"{each.name}=={bound.version}" for each in wanted for bound in each.specifier if bound.operator == ">="]
    assert len(found) == len(wanted)
    return found


def test_the_table_of_libraries_has_the_ranges_and_extras_of_the_package():
    extras = [name for name in PROJECT["optional-dependencies"] if name != "test"]
    declared = {(Requirement(line), extra) for extra in extras for line in GROUPS[extra]}
    declared |= {(each, "") for each in required()}

    assert {(Requirement(each.requirement), extra) for each in LIBRARIES for extra in each.extras or [""]} == declared


def test_each_pinned_library_counts_as_tested():
    tested = {canonicalize_name(each.name): Version(each.tested) for each in LIBRARIES if each.tested}

    for pin in (each for each in pins() if each.name in tested):
        (version,) = (Version(each.version) for each in pin.specifier)
        assert version.release[:2] <= tested[pin.name].release, f"raise `tested` of {pin.name} in plugins/libraries.py"


@pytest.mark.costly
def test_the_build_of_the_image_knows_each_library_that_the_image_may_lack():
    imported = set()
    for file in (file for name in ("zactor", "nodes") for file in (ROOT / name).rglob("*.py")):
        certain = [each for each in imports_in(file.read_bytes()) if each.is_certain and not each.level]
        imported.update(each.module.partition(".")[0] for each in certain)
    installed = {canonicalize_name(each.name) for each in required("http", "s3")}
    sure = {top for top, names in packages_distributions().items() if installed & set(map(canonicalize_name, names))}
    optional = runpy.run_path(str(ROOT / "bin" / ".import_all.py"))["OPTIONAL"]

    assert imported - sure - sys.stdlib_module_names - {"zactor", "nodes"} <= set(optional)
    assert "paramiko" in imported


def test_each_file_of_the_examples_is_installed():
    listed = subprocess.run(["git", "ls-files", "configs"], cwd=ROOT, capture_output=True, text=True)
    if listed.returncode:
        pytest.skip("this is no checkout of git")

    left_out = {ROOT / name for name in listed.stdout.splitlines()} - set(example_files(ROOT / "configs"))

    assert left_out == {ROOT / "configs" / "Containerfile"}  # it builds a checkout


def run(*words, **options):
    done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, **options)
    assert done.returncode == 0, (words, done.stdout, done.stderr)


def pip_in(python, folder):
    """Make an environment in a folder, and return the words that call its pip."""
    run(python, "-m", "venv", folder / "venv")
    return folder / "venv" / "bin" / "python", "-m", "pip", "--quiet", "--disable-pip-version-check"


def wheel_by(pip, folder):
    run(*pip, "wheel", "--no-deps", "--wheel-dir", folder, ROOT)
    (wheel,) = folder.glob("zactor-*.whl")
    return wheel


@contextmanager
def empty_place(folder):
    """An empty folder, in which the environment of `pip_in` is active."""
    place = Place()
    try:
        (place.folder / "empty").mkdir()
        place.folder /= "empty"
        place.environment["PATH"] = f"{folder / 'venv' / 'bin'}:{os.environ['PATH']}"
        place.environment.pop("PYTHONPATH", None)
        yield place
    finally:
        place.close()


def said(place, line):
    done = place.shell(line)
    assert done.code == 0, (line, done.err)
    assert "Warning" not in done.err, (line, done.err)
    print(f"$ {line.strip()}\n{done.out}")
    return done.out


def try_examples(place):
    """Run the `try` lines of the quickstart and of the tour. Another test may run the tour at the same time."""
    said(place, "zactor new configs --examples")
    ports = f"--set http_port={free_port()} --set zeromq_port={free_port()}"
    for topology, answer in (("quickstart.yaml", "Hello, world!\n"), (f"tour.yaml {ports}", "Hello\n")):
        lines = said(place, f"zactor up -d configs/{topology} --timeout 60s").partition("try:\n")[2].splitlines()
        assert answer in [said(place, line) for line in lines]
        said(place, "zactor down")


def try_recipes(place):
    """Run the tests of the recipes, and type their commands. The page leaves out what pip prints."""
    for example in examples(page_of("recipes")):
        edit(example, place.folder)
        if example.is_test:
            (place.folder / f"test_{example.section.replace('-', '_')}.py").write_text(example.text)
        for _, line, shown in commands(example):
            output = Reader(place.folder, place.environment).type("", line.replace("bin/zactor", "zactor"), [])
            assert line.startswith("pip ") or fits(shown.replace("bin/zactor", "zactor"), output), (line, output)
    said(place, "python -m pytest -q")


def try_wheel(python, folder, *versions):
    """Build the wheel by a Python, install it with these versions, and run, show and simulate examples."""
    pip = pip_in(python, folder)
    run(*pip, "install", f"{wheel_by(pip, folder)}[fsspec,http,s3,view]", *versions)
    with empty_place(folder) as place:
        try_examples(place)
        for name in ("quickstart", "tour"):
            said(place, f"zactor view configs/{name}.yaml --html {name}.html")
        said(place, "zactor sim configs/quickstart.yaml --seed 1")


@pytest.mark.extra
@pytest.mark.live
@pytest.mark.parametrize("source", ["wheel", "git"])
def test_an_installed_zactor_runs_the_tour_the_recipes_and_the_tutorial(source, tmp_path):
    """git installs the last commit, without later changes. The pip of Python 3.11 wants a host in its URL."""
    pip = pip_in(sys.executable, tmp_path)
    wanted = f"zactor[http] @ git+file://localhost{ROOT}" if source == "git" else f"{wheel_by(pip, tmp_path)}[http]"
    run(*pip, "install", wanted, "pytest")

    with empty_place(tmp_path) as place:
        try_examples(place)
        Reader(place.folder, place.environment).follow(on_a_free_port(ON_ONE_COMPUTER))
    with empty_place(tmp_path) as place:  # last, since a recipe installs its package
        try_recipes(place)


@pytest.mark.extra
@pytest.mark.live
def test_with_a_wheel_the_first_program_runs_alone_and_by_up_and_is_made_durable_and_keyed(tmp_path):
    pip = pip_in(sys.executable, tmp_path)
    run(*pip, "install", wheel_by(pip, tmp_path))
    program, _, durable = (each for each in examples(ROOT / "README.md") if "# counter.py\n" in each.text)
    keyed = durable._replace(text=durable.text.replace("True", "True, keyed=True").replace("r):", "r, durable=True):"))
    assert len([line for line in program.text.splitlines()[1:] if line]) <= 15

    with empty_place(tmp_path) as place:
        edit(program, place.folder)
        assert said(place, "python counter.py") == "Hello, Ada! 2\n"
        assert len(set(re.findall(r"pid \d+", said(place, "zactor up -d counter.py")))) == 2
        for change, flags, actor in ((durable, "", "counter"), (keyed, "--discard-state counter", "counter:ada")):
            edit(change, place.folder)
            said(place, f"zactor up -d counter.py {flags}")
            assert said(place, f"zactor ask {actor} add amount=2") == "2\n"
            said(place, "zactor kill counter")
            assert said(place, f"zactor ask {actor} add amount=3") == "5\n"
            assert "add(amount=3)" in said(place, "zactor trace add")
            assert "as recorded" in said(place, f"zactor replay {actor}")
        said(place, "zactor down -t counter.py && zactor new --from counter.py && zactor up -d")
        assert said(place, "zactor ask counter:ada add amount=1") == "6\n"


@pytest.mark.extra
@pytest.mark.live
def test_with_a_wheel_help_has_the_steps_of_the_first_tutorial_and_each_line_works(tmp_path):
    pip = pip_in(sys.executable, tmp_path)
    run(*pip, "install", wheel_by(pip, tmp_path), "pytest")

    with empty_place(tmp_path) as place:
        reader = Reader(place.folder, place.environment)
        for number, page in enumerate(LADDER, 1):
            assert said(place, f"zactor help {page.stem}").startswith(f"# Tutorial {number}: ")
            reader.follow(blocks_of(page))


@pytest.mark.extra
@pytest.mark.live
def test_with_a_wheel_of_zactor_the_page_on_plugins_leads_to_an_installed_kind(tmp_path):
    pip = pip_in(sys.executable, tmp_path)
    run(*pip, "install", wheel_by(pip, tmp_path), "pytest")

    with empty_place(tmp_path) as place:
        Reader(place.folder, place.environment).follow(examples(page_of("plugins")))
        assert "3 passed, 1 skipped" in said(place, "cd word-count && python -m pytest -q")  # the app needs FastAPI


@pytest.mark.extra
@pytest.mark.live
def test_with_a_wheel_the_copies_of_raft_and_paxos_pass_their_tests_and_run(tmp_path):
    pip = pip_in(sys.executable, tmp_path)
    run(*pip, "install", wheel_by(pip, tmp_path), "pytest")

    with empty_place(tmp_path) as place:
        for system in ("raft", "paxos"):
            said(place, f"zactor new my_{system} --copy {system}")
            assert "1 passed" in said(place, f"cd my_{system} && python -m pytest -q")
            run(*pip, "install", "-e", place.folder / f"my_{system}")
            said(place, f"zactor up -d my_{system}/topology.yaml && zactor kv put greeting hello")
            assert "leader" in said(place, f"zactor my_{system} status && zactor down")


@pytest.mark.extra
@pytest.mark.live
def test_the_wheel_works_with_the_lowest_dependencies(tmp_path):
    try_wheel(min(by_version().items())[1], tmp_path, *lowest("fsspec", "http", "s3", "view"))


@pytest.mark.extra
@pytest.mark.live
def test_each_example_starts_from_a_wheel(tmp_path):
    pip = pip_in(sys.executable, tmp_path)
    of_readmes = ["pydantic-ai-slim[openai]", "starlette", "django", "httpx", "psycopg[binary]"]  # of chat and jobs
    run(*pip, "install", "--no-compile", f"{wheel_by(pip, tmp_path)}[http,s3,pydantic-ai]", *of_readmes)

    with empty_place(tmp_path) as place:
        place.environment["PGHOST"] = str(tmp_path)  # the jobs start without a database, and must find no other one
        said(place, "zactor new configs --examples")
        copies = {path.relative_to(place.folder) for path in example_files(place.folder / "configs")}
        assert copies == {path.relative_to(ROOT) for path in example_files(ROOT / "configs")}
        included = "bounds"  # the files of that folder are parts of the trials
        for topology in sorted(path for path in copies if path.suffix == ".yaml" and path.parent.name != included):
            if topology.parent.name == "trials":  # they are for `sim` and `chaos`
                said(place, f"zactor check {topology}")
                continue
            said(place, f"zactor up -d {topology} {on_free_ports(place.folder / topology)} --timeout 120s")
            said(place, f"zactor down -t {topology} --delete-state --yes")


def on_free_ports(topology):
    """Return the flags that move the ports of a topology: its variables with `port` in their names, and fixed ones."""
    written = YAML(typ="safe").load(topology)
    words = [f"{name}={free_port()}" for name in written.get("vars", {}) if "port" in name.split("_")]
    for name, node in written.get("nodes", {}).items():
        if re.fullmatch(r"127\.0\.0\.1:\d+", node.get("settings", {}).get("listen", "")):
            words.append(f"{name}.listen=127.0.0.1:{free_port()}")
    return " ".join(f"--set {word}" for word in words)


@pytest.mark.extra
@pytest.mark.live
def test_the_wheel_works_with_the_newest_dependencies_on_each_python(tmp_path, record_property):
    found = by_version()
    record_property("pythons", list(found))

    assert found
    for (_, minor), python in found.items():
        try_wheel(python, tmp_path / f"3.{minor}")


@pytest.mark.extra
@pytest.mark.live
def test_a_clone_sets_itself_up_however_its_user_has_set_up_git_shell_and_pip(tmp_path):
    clone = tmp_path / "my projects" / "zactor"
    run("git", "clone", "--quiet", "--config", "core.autocrlf=true", ROOT, clone)
    environment = os.environ | {"CDPATH": ".:/tmp", "PIP_USER": "1", "PYTHON": sys.executable}

    run("bin/zactor", "check", "configs/tour.yaml", cwd=clone, env=environment)
    (clone / ".venv" / "bin" / "python").unlink()  # as when its Python was upgraded
    (clone / ".venv" / "bin" / "python").symlink_to("/gone")
    run("bin/zactor", "check", "configs/tour.yaml", cwd=clone, env=environment)
