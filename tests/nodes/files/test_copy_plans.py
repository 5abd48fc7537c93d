"""The steps and the refusals in the plan of a copy or a move. A step is written as `source>target`."""

from __future__ import annotations

import errno
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from nodes.files.clients.localfiles import LocalSide, LocalStat
from nodes.files.clients.plans import StoredSide, TransferPair, TransferPlanner, plain_path
from tests.nodes.files.differential import MemoryFiles, Tree, fill_local
from tests.nodes.files.timed import timed
from zactor.errors import Refused

TREE: Tree = {
    "/f": b"", "/g": b"", "/empty": None, "/d/x": b"", "/d/sub/y": b"", "/e/x": b"",
    "/to_f": "f", "/to_d": "/d", "/nowhere": "missing", "/loop": "loop", "/links/d": "/d", "/links/f": "./..//f",
    "/old/d": None, "/old/x": None, "/full/d/z": b"", "/root": ".",
}  # fmt: skip

IN_ORDER = {"is_in_order": True}
FILES = {"follows_files": True}
APART = {"is_apart": True}


@pytest.fixture(scope="module")
def files() -> Iterator[MemoryFiles]:
    with closing(MemoryFiles()) as found:
        found.fill(TREE)
        yield found


async def planned(sources: Any, targets: Any, verb: Any, pairs: str, **options: Any) -> list[str | Exception]:
    """Return the errors of `add`, and then the steps and the errors of each plan."""
    of_pairs = {name: options.pop(name) for name in ("follows", "is_named", "depth") if name in options}
    planner = TransferPlanner(sources, targets, verb, **options)
    found: list[str | Exception] = []
    for pair in pairs.split():
        try:
            await planner.add(TransferPair(*pair.split(">"), **of_pairs))
        except Refused as error:
            found.append(error)
    for plan in planner.finish():
        found += [f"{step.source}>{step.target}" for step in plan.steps]
        found += [refused.error for refused in plan.refused]
    return found


def plan_in(files: MemoryFiles, verb: str, pairs: str, *, is_apart: bool = False, **options: Any) -> list[Any]:
    async def work(client: Any) -> list[str | Exception]:
        side = StoredSide(client)
        return await planned(side, StoredSide(client) if is_apart else side, verb, pairs, **options)

    return files.run(work)


@pytest.mark.parametrize(
    ("verb", "pairs", "options", "expected"),
    [
        # Folders.
        ("copy", "/d>/n", {}, "/d>/n /d/sub>/n/sub /d/sub/y>/n/sub/y /d/x>/n/x"),
        ("move", "/d>/n", {"depth": 1}, "/d>/n /d/sub>/n/sub /d/x>/n/x"),
        ("rename", "/d>/n", {}, "/d>/n"),
        ("copy", "/e>/e/n", {}, "BadPath"),
        ("move", "/e>/e/n", {}, "Loop"),
        ("copy", "/e>/en", {"depth": 0}, "/e>/en"),
        ("copy", "/e>/e/n", APART, "/e>/e/n /e/x>/e/n/x"),
        # A source that is at its target, or is named twice.
        ("copy", "/>/", {"depth": 0}, ""),
        ("copy", "/f>/f", APART, "/f>/f"),
        ("move", "/f>/n /f>/n", {}, "/f>/n"),
        ("move", "/f>/n /f>/f", {}, "/f>/n"),
        ("move", "/e>/e /g>/e/x", IN_ORDER, "AlreadyExists"),
        ("copy", "/f>/m /f>/n", {}, "/f>/m /f>/n"),
        ("move", "/f>/m /f>/n", {}, "BadPath /f>/m"),
        ("move", "/empty>/m /empty>/n", {}, "/empty>/m /empty>/n"),
        ("rename", "/empty>/m /empty>/n", {}, "BadPath /empty>/m"),
        # A target that is a source.
        ("copy", "/g>/n /f>/g", {}, "/g>/n AlreadyExists"),
        ("copy", "/g>/n /f>/g", IN_ORDER, "/g>/n /f>/g"),
        ("copy", "/f>/g /g>/n", IN_ORDER, "AlreadyExists /g>/n"),
        ("copy", "/f>/g /g>/n", APART, "/f>/g /g>/n"),
        ("copy", "/g>/empty /f>/g", IN_ORDER, "IsAFolder AlreadyExists"),
        ("copy", "/empty>/e /e>/n", {}, "/empty>/e /e>/n /e/x>/n/x"),
        # Targets that meet.
        ("copy", "/f>/n /empty>/n", {}, "AlreadyExists /f>/n"),
        ("copy", "/empty>/n /f>/n", {}, "AlreadyExists /empty>/n"),
        ("copy", "/f>/n /g>/n/a/b", {}, "NotAFolder /f>/n"),
        ("copy", "/g>/n/a/b /f>/n", {}, "IsAFolder /g>/n/a/b"),
        ("copy", "/empty>/n /g>/n/g", {}, "/empty>/n /g>/n/g"),
        ("copy", "/g>/n/g /empty>/n", {}, "/g>/n/g /empty>/n"),
        # A source that is a link.
        ("copy", "/to_f>/n", FILES, "/to_f>/n"),
        ("copy", "/links/f>/m /to_d>/n", {"follows": "files"}, "/f>/m /to_d>/n"),
        ("copy", "/to_d>/m /loop>/n", {"follows": "all", "depth": 0}, "/d>/m /loop>/n"),
        ("copy", "/links>/n", {}, "/links>/n /links/d>/n/d /links/f>/n/f"),
        ("copy", "/links>/n", FILES, "/links>/n /links/d>/n/d /f>/n/f"),
        ("move", "/to_f>/g", {}, "/to_f>/g"),
        ("move", "/loop>/g", {}, "/loop>/g"),
        ("move", "/links/f>/f", {}, "AlreadyExists"),
        # A target that is a link, or lies behind one.
        ("copy", "/g>/links/d/sub/n", {}, "/g>/d/sub/n"),
        ("copy", "/g>/to_f /g>/to_f", {"is_named": False}, "/g>/f"),
        ("move", "/g>/to_f", {}, "/g>/to_f"),
        ("copy", "/g>/nowhere", {}, "NotFound"),
        ("copy", "/g>/to_f /loop>/to_f", {}, "AlreadyExists /g>/f"),
        ("copy", "/loop>/to_f /g>/to_f", {}, "AlreadyExists /loop>/to_f"),
        ("move", "/e>/to_d", {}, "/e>/d /e/x>/d/x"),
        ("copy", "/e>/root", {}, "/e>/ /e/x>/x"),
        ("copy", "/e>/to_d", {"is_named": False}, "NotAFolder"),
        ("rename", "/e>/to_d", {}, "NotAFolder"),
        # Only an empty folder within a copy by fsspec gives way, and only to a link.
        ("copy", "/links>/old", FILES, "/links>/old /links/d>/old/d /f>/old/f"),
        ("copy", "/links>/old", {}, "/links>/old /links/f>/old/f IsAFolder"),
        ("copy", "/links>/full", FILES, "/links>/full /f>/full/f IsAFolder"),
        ("copy", "/e>/old", FILES, "/e>/old IsAFolder"),
        ("copy", "/to_d>/empty", FILES, "IsAFolder"),
    ],
)
def test_a_plan_has_exactly_the_steps_that_lose_nothing(files, verb, pairs, options, expected):
    found = plan_in(files, verb, pairs, **options)

    assert " ".join(each if isinstance(each, str) else type(each).__name__ for each in found) == expected


@pytest.mark.parametrize(
    ("pairs", "words"),
    [
        ("/to_f>/g", "/to_f is a link, but /g is not"),
        ("/old>/links", "/links/d is not a folder"),
        ("/g>/loop", "is a broken link"),
    ],
)
def test_a_refusal_says_which_name_has_the_wrong_kind(files: MemoryFiles, pairs: str, words: str) -> None:
    assert words in str(plan_in(files, "copy", pairs)[-1])


class PartlyHidden(LocalSide):
    """A local file system in which the entry `x` of a folder `hidden` cannot be examined."""

    async def entries(self, folder: str) -> dict[str, LocalStat | OSError]:
        hidden = {"x": PermissionError(errno.EACCES, "no access")} if folder.endswith("hidden") else {}
        return await super().entries(folder) | hidden


@pytest.mark.parametrize(
    ("source", "target", "words"),
    [
        ("hidden", "new", "no access"),
        ("plain", "hidden", "no access"),
        ("plain", "link", "/link/x is a link, but /plain/x is not"),
    ],
)
@timed
async def test_a_local_entry_that_cannot_be_examined_or_is_a_link_is_left_out(tmp_path, source, target, words):
    fill_local(tmp_path, {"/hidden": None, "/plain": None, "/plain/x": b"", "/link": None, "/link/x": "x"})

    _folder, error = await planned(PartlyHidden(), PartlyHidden(), "copy", f"{tmp_path / source}>{tmp_path / target}")

    assert words in str(error).replace(str(tmp_path.resolve()), "")


@timed
async def test_a_local_file_on_a_stale_mount_does_not_count_as_missing(tmp_path, monkeypatch):
    def fail(*_arguments: Any, **_options: Any) -> None:
        raise OSError(errno.ESTALE, "stale")

    with monkeypatch.context() as patch:
        patch.setattr("os.stat", fail)
        with pytest.raises(OSError) as raised:
            await LocalSide().stat(str(tmp_path), True)

    assert raised.value.errno == errno.ESTALE


@timed
async def test_local_paths_are_resolved_as_stored_ones_but_a_device_keeps_its_name(tmp_path: Path):
    fill_local(tmp_path, {"/d/sub": None, "/link": "d/sub", "/loop": "loop", "/null": "/dev/null", "/file": b""})
    side = LocalSide()
    top = await side.place(f"{tmp_path}/", False)

    asked = [("link", False), ("link", True), ("link/..", False), ("link/.", False), ("link/n", False), ("null", True)]
    places = [await side.place(f"{tmp_path}/{name}", follow) for name, follow in asked]

    assert places == [f"{top}/{name}" for name in ("link", "d/sub", "d", "d/sub", "d/sub/n", "null")]
    assert [plain_path(each) for each in ("//", "/a//", "")] == ["/", "/a", ""]
    assert await planned(side, side, "copy", f"{tmp_path}/file>/dev/null") == [f"{top}/file>/dev/null"]
    for name, error in (("loop", FileNotFoundError), ("file/x", NotADirectoryError)):
        with pytest.raises(error):
            await side.stat(f"{tmp_path}/{name}", True)
