"""An image is what the files were at one moment, whatever nodes do to them while it is read."""

from __future__ import annotations

import asyncio
import errno
import os
import random
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.live.loops import in_loop
from tests.live.running import eventually_in_loop
from tests.live.test_disk import Rig, arbitrary, run
from tests.live.test_disk import rig as rig
from zactor.live.state import disk
from zactor.live.state.cow_snapshot import IMAGES, Image, forget_all_images
from zactor.live.state.disk import INLINE_BYTES
from zactor.world import Append, Remove

pytestmark = [pytest.mark.live, pytest.mark.costly]

STEPS = 300
NUMBER = 7


def files_now(folder: Path) -> dict[str, bytes]:
    """Everything that is there, but for what images need."""
    found = {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}
    return {name: content for name, content in found.items() if IMAGES not in name}


def read(image: Image) -> Iterator[tuple[str, bytes]]:
    """The image in small steps: a name and one piece of its content at a time."""
    for name, pieces in image.files():
        yield name, b""
        for piece in pieces:
            yield name, piece


def contents(image: Image) -> dict[str, bytes]:
    return {name: b"".join(pieces) for name, pieces in image.files()}


async def taken(rig: Rig) -> dict[str, bytes]:
    """Take an image when everything has been done. Returns what there is at that moment."""
    await eventually_in_loop(lambda: len(rig.done) == rig.begun)
    rig.disk.hold(NUMBER)
    now = files_now(rig.folder)
    assert rig.disk.is_held(NUMBER)
    rig.disk.use_image(NUMBER)
    return now


@pytest.mark.extra(but_every=4)
@pytest.mark.parametrize("seed", range(8))
@in_loop
async def test_an_image_is_what_was_there_at_its_moment_whatever_is_done_while_it_is_read(rig, tmp_path, seed) -> None:
    rng = random.Random(seed)
    for _ in range(STEPS):
        rig.begin(arbitrary(rng))
    expected = await taken(rig)
    found: dict[str, bytes] = {}
    for name, piece in read(Image(tmp_path, NUMBER)):
        found[name] = found.get(name, b"") + piece
        for _ in range(rng.randrange(20)):
            await rig.perform(arbitrary(rng))
        if rng.random() < 0.1:  # the process ends, and another one comes
            rig.disk.close()
            rig.disk = rig.opened()
            rig.disk.use_image(NUMBER)
    assert found == expected
    assert files_now(tmp_path) != expected


@in_loop
async def test_a_disk_that_is_held_begins_nothing_and_then_does_all_in_order(rig: Rig, tmp_path: Path) -> None:
    large = bytes(INLINE_BYTES + 1)
    await rig.perform(Append("n", "file", b"a"))
    rig.disk.hold(NUMBER)
    operations = [Append("n", "file", b"b"), Append("n", "file", large), Append("m", "file", b"c")]
    tokens = [rig.begin(operation) for operation in operations]
    for _ in range(100):
        await asyncio.sleep(0)
    assert files_now(tmp_path) == {"n/file": b"a"}

    rig.disk.use_image(NUMBER)

    await eventually_in_loop(lambda: set(tokens) <= set(rig.tokens()))
    assert files_now(tmp_path) == {"n/file": b"ab" + large, "m/file": b"c"}
    assert contents(Image(tmp_path, NUMBER)) == {"n/file": b"a"}


@in_loop
async def test_a_disk_does_not_stand_still_for_ever(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(disk, "HELD_S", 0.001)
    rig.disk.hold(NUMBER)
    await rig.perform(Append("n", "file", b"a"))
    assert not rig.disk.is_held(NUMBER)


@in_loop
async def test_what_a_process_does_at_its_end_while_it_is_held_is_not_in_the_image(rig: Rig, tmp_path: Path) -> None:
    await rig.perform(Append("n", "file", b"a"))
    rig.disk.hold(NUMBER)
    rig.begin(Append("n", "file", b"b"))
    rig.disk.close()

    assert files_now(tmp_path) == {"n/file": b"ab"}
    assert contents(Image(tmp_path, NUMBER)) == {"n/file": b"a"}


@in_loop
async def test_what_cannot_be_kept_costs_the_image_and_not_the_node(rig, tmp_path, monkeypatch) -> None:
    def full(*_paths: object) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    await rig.perform(Append("n", "file", b"a"))
    rig.disk.use_image(NUMBER)
    monkeypatch.setattr(os, "link", full)
    assert await rig.perform(Append("n", "file", b"b")) == 1
    assert await rig.perform(Remove("n", "file")) is True
    assert rig.troubles == [f"{tmp_path / 'n'}: the old content of a file cannot be copied: No space left on device"]
    assert not (tmp_path / "n" / IMAGES / str(NUMBER)).exists()


def test_what_an_image_left_is_removed_when_the_node_runs_again_or_the_next_one_is_over(tmp_path: Path) -> None:
    async def change(rig: Rig) -> None:
        await rig.perform(Append("n", "file", b"a"))
        await rig.perform(Append("m/0", "file", b"a"))
        rig.disk.use_image(NUMBER)
        await rig.perform(Remove("n", "file"))
        await rig.perform(Remove("m/0", "file"))

    async def look(rig: Rig) -> None:
        assert (tmp_path / "n" / IMAGES).exists()
        await rig.perform(Append("n", "file", b"a"))
        assert not (tmp_path / "n" / IMAGES).exists()
        forget_all_images(tmp_path)
        assert not (tmp_path / "m" / "0" / IMAGES).exists()

    run(tmp_path, change)
    run(tmp_path, look)
