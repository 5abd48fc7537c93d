"""Runs that wait go on under another version of Python, and a change of their code is noticed all the same."""

from __future__ import annotations

import itertools
import subprocess

import pytest

from tests.stateful.checks.lambdas import LAMBDAS, in_lambda
from tests.stateful.checks.trips import BOOK, Trips, edited, made, source_of
from tests.support.pythons import HOW_TO_GET_ONE, ROOT, by_version, environment
from zactor.stateful.introspection import step_functions
from zactor.stateful.introspection.lambda_forms import former_constants, portable_form
from zactor.stateful.workflows import python_marks
from zactor.stateful.workflows.messages import RewriteRun
from zactor.stateful.workflows.python_marks import THIS_VERSION, PythonMarks, portable_path


def be_another_python(patch: pytest.MonkeyPatch) -> None:
    usage_of = step_functions._usage_of
    patch.setattr(python_marks, "THIS_VERSION", "3.99")
    patch.setattr(
        step_functions, "_usage_of", lambda code: (own := usage_of(code))._replace(constants=[*own.constants, 0])
    )


def begin_under_another(trips: Trips, body: str, *, is_marked: bool = True) -> None:
    """Store a run as a Python 3.99 would, whose lambdas have one more constant. zactor 0.3.0 wrote no marks."""
    with pytest.MonkeyPatch.context() as patch:
        be_another_python(patch)
        if not is_marked:
            patch.setattr(PythonMarks, "add_mark", lambda *_: None)
        trips.begin(source_of(body))


@pytest.mark.costly
@pytest.mark.parametrize(("old", "new"), LAMBDAS.items())
@pytest.mark.parametrize("is_other", [False, True])
def test_a_lambda_counts_by_its_source_and_not_by_its_bytecode(trips: Trips, old, new, is_other) -> None:
    begin_under_another(trips, in_lambda(old)) if is_other else trips.begin(source_of(in_lambda(old)))

    assert trips.objection(source_of(in_lambda(old))) == ""
    assert "gives it another value" in trips.objection(source_of(in_lambda(new)))


def test_the_values_of_a_lambda_are_compared_under_another_python(trips: Trips) -> None:
    begin_under_another(trips, body := in_lambda("text, more"))

    assert trips.objection(source_of(body.replace("'abc'", "'xyz'"))) != ""
    assert trips.objection(source_of(in_lambda("more, text"))) != ""


@pytest.mark.parametrize("edit", [("rome", "oslo"), ("things.book", "elsewhere.book")])
def test_a_refusal_names_both_versions_and_the_way_on(trips: Trips, edit: tuple[str, str]) -> None:
    begin_under_another(trips, BOOK)

    objection = trips.objection(edited(source_of(BOOK), edit))

    assert f"Python 3.99 wrote this history, and Python {THIS_VERSION} may compute other values" in objection
    assert "if the code is the same, let these runs end on Python 3.99" in objection


def test_a_refusal_under_the_same_python_names_none(trips: Trips) -> None:
    trips.begin(source_of(in_lambda("1")))

    assert "Python" not in trips.objection(source_of(in_lambda("2")))


def test_a_run_of_an_older_zactor_gets_its_marks_by_state_upgrade(trips: Trips) -> None:
    begin_under_another(trips, body := in_lambda("text[:2]"), is_marked=False)
    assert "call `zactor state upgrade` under the former Python" in trips.objection(source_of(body))

    with pytest.MonkeyPatch.context() as patch, trips.running(source_of(body)) as (stage, _):
        be_another_python(patch)
        assert [stage.ask("trips:1", RewriteRun()) for _ in range(2)] == [True, False]

    assert trips.objection(source_of(body)) == ""
    assert "Python 3.99" in trips.objection(source_of(in_lambda("text[:3]")))


@pytest.mark.parametrize(
    ("call", "stored"),
    [
        ("f({'to': t, 'n': 1}, k=2)", [1, 2, ("to", "n"), ("k",)]),
        ("f(t[:2], t[::-1])", [None, 2, None, None, -1]),
        ("f(True, None, '')", [True, None, ""]),
    ],
)
def test_each_python_knows_the_constants_that_python_3_13_has_stored(call: str, stored: list[object]) -> None:
    assert stored in former_constants(eval(f"lambda: {call}").__code__)


def test_the_stored_form_of_a_lambda_never_changes() -> None:
    function = eval("lambda: f({'to': t, 'n': 1}, [x * 2 for x in t[1:]], k=True)")

    assert portable_form((function.__code__,)) == (3580385715, 2055729862)


@pytest.mark.parametrize(
    ("old", "new", "is_same"),
    [
        ("pathlib._local.Path.read_text", "pathlib.Path.read_text", True),
        ("pathlib._abc.PathBase.exists", "pathlib.Path.exists", True),
        ("io.open", "_io.open", True),
        ("posixpath.lexists", "genericpath.lexists", True),
        ("pathlib.Path.read_text", "pathlib.Path.read_bytes", False),
        ("json.dumps", "pickle.dumps", False),
        ("shop._old.book", "shop.book", False),
    ],
)
def test_a_function_of_python_may_move_between_its_private_modules(old: str, new: str, is_same: bool) -> None:
    assert (portable_path(old) == portable_path(new)) == is_same


def test_a_run_goes_on_whose_step_python_had_in_a_private_module(trips: Trips) -> None:
    source = source_of("import pathlib\n" + made("pathlib.Path('/a').as_posix"))
    described = step_functions._described
    with pytest.MonkeyPatch.context() as patch:
        old = "pathlib._abc.PurePathBase.as_posix"
        patch.setattr(step_functions, "_plain_function", step_functions._plain_function.__wrapped__)
        patch.setattr(step_functions, "_described", lambda *values: described(*values)._replace(path=old))
        trips.begin(source)

    assert trips.objection(source) == ""
    assert trips.result(source) == ["/a"]


@pytest.mark.extra
def test_each_python_here_takes_the_runs_of_each_other(tmp_path) -> None:
    if len(by_version()) < 2:
        pytest.skip(f"there is one version of Python: {HOW_TO_GET_ONE}")
    needed = ["pytest", "hypothesis", "numpy", "pydantic", "attrs"]
    pythons = {minor: environment(f"3.{minor}", python, needed) for (_, minor), python in by_version().items()}

    def said(minor: int, verb: str, writer: int) -> str:
        command = [pythons[minor], "-m", "tests.stateful.checks.lambdas", verb, tmp_path / str(writer)]
        return subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True).stdout

    for minor in pythons:
        said(minor, "write", minor)
    for writer, reader in itertools.permutations(pythons, 2):
        assert said(reader, "check", writer) == "", f"from 3.{writer} to 3.{reader}"
