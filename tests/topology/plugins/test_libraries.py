"""A library that is missing or too old is refused at once, with the command that repairs it."""

from __future__ import annotations

import sys
import types

import pytest

from tests.cli.transcript import Place
from tests.support.ports import free_port
from zactor.errors import UserError
from zactor.launchers import doctor
from zactor.topology.plugins import libraries, registry
from zactor.topology.plugins.libraries import EXTRA_OF_KIND, LIBRARIES, Library, installed_version, require_libraries


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Makes `egg-timer` the only library, and installs it with these folders of metadata."""

    def installed(*metadata, extras=("http",)):
        library = Library("egg-timer", "eggclock", "1.2", "1.10", extras, below="2")
        for owner in (libraries, doctor):
            monkeypatch.setattr(owner, "LIBRARIES", (library,))
        for name in metadata:
            (tmp_path / name).mkdir()
        if metadata:
            (tmp_path / "eggclock").mkdir()
            (tmp_path / "eggclock" / "__init__.py").touch()
        monkeypatch.syspath_prepend(tmp_path)
        return library

    yield installed
    installed_version.cache_clear()


@pytest.mark.parametrize(
    ("metadata", "version"),
    [
        (["egg_timer-1.10.0.dist-info"], "1.10.0"),
        (["Egg.Timer-1.2rc1.dist-info"], "1.2rc1"),
        (["egg_timer-1.3-py3.11.egg-info"], "1.3"),
        (["egg_timer-1.9.dist-info", "egg_timer-1.10.dist-info"], "1.10"),
        (["egg_timer_stubs-0.1.dist-info"], ""),
    ],
)
def test_a_library_that_fits_or_has_no_version_is_taken(install, metadata, version):
    assert installed_version(install(*metadata)) == version
    require_libraries("api", "http")


@pytest.mark.parametrize(
    ("metadata", "found"), [([], "which is not installed"), (["egg_timer-1.1.9.dist-info"], "and 1.1.9 is installed")]
)
def test_the_refusal_has_both_versions_and_the_command(install, metadata, found):
    install(*metadata)

    with pytest.raises(UserError, match=f"api needs egg-timer 1.2 or newer, {found}: .* install .*'egg-timer>=1.2,<2'"):
        require_libraries("api", "http")
    require_libraries("bucket", "s3")


@pytest.mark.parametrize(("extras", "is_refused"), [((), True), (("view",), False)])
def test_an_imported_library_counts_unless_it_is_optional(install, monkeypatch, extras, is_refused):
    library = install("egg_timer-1.0.dist-info", extras=extras)
    require_libraries("shop")
    assert installed_version(library) == "1.0"
    monkeypatch.setitem(sys.modules, "eggclock", types.ModuleType("eggclock"))

    if is_refused:
        with pytest.raises(UserError, match="shop needs egg-timer"):
            require_libraries("shop")
    else:
        require_libraries("shop")


@pytest.mark.parametrize(
    ("version", "state", "mend"),
    [("", "ok", ""), ("1.10.7", "ok", ""), ("1.1", "wrong", "'egg-timer>=1.2,<1.11'"), ("1.11", "note", "==1.10.*'")],
)
def test_doctor_tells_of_a_library_that_is_too_old_or_newer_than_tested(install, tmp_path, version, state, mend):
    install(*([f"egg_timer-{version}.dist-info"] if version else []))

    (finding,) = doctor._libraries(tmp_path)

    assert (finding.state, finding.mend.endswith(mend)) == (state, True)


def test_the_version_of_each_real_library_is_found():
    assert all(map(installed_version, LIBRARIES))


def test_the_kinds_with_an_extra_are_known_by_their_names():
    extras = {name: getattr(registry.find(name, None), "__zactor_extra__", "") for name in registry.names()}

    assert {name: extra for name, extra in extras.items() if extra} == EXTRA_OF_KIND


@pytest.mark.extra
@pytest.mark.live
@pytest.mark.parametrize("kind", ["gateway.http", "./mine.py:Mine"])
def test_up_refuses_an_older_uvicorn_at_once(tmp_path, kind):
    """The command knows zactor's own kind by its name. The process of any other kind fails before it starts a node."""
    for name in ("uvicorn", "uvicorn-0.55.0.dist-info"):
        (tmp_path / name).mkdir()
    (tmp_path / "uvicorn" / "__init__.py").touch()
    place = Place()
    try:
        place.environment["PYTHONPATH"] = str(tmp_path)
        (place.folder / "mine.py").write_text("from nodes.gateway.http.actor import *\nclass Mine(HttpGateway): ...")
        settings = f"{{listen: '127.0.0.1:{free_port()}', expose: [greeter.Greet]}}"
        api = f"{{kind: '{kind}', links: {{nodes: greeter}}, settings: {settings}}}"
        (place.folder / "t.yaml").write_text(f"name: t\nnodes: {{greeter: {{kind: hello.greeter}}, api: {api}}}")
        done = place.shell("zactor up -d t.yaml")
    finally:
        place.close()

    assert done.code != 0
    assert "api needs uvicorn 0.58 or newer, and 0.55.0 is installed" in done.err
    assert "'uvicorn>=0.58,<0.60'" in done.err
    assert "restart" not in done.out + done.err
