"""Real processes with three copies: one is busy, or has a damaged file while another one lags."""

from __future__ import annotations

import json
import shutil
import threading
from collections import Counter
from pathlib import Path

import pytest

from tests.cli.transcript import Place
from tests.stateful.entities.workers import Work
from zactor import Client, Failure

pytestmark = [pytest.mark.live, pytest.mark.extra]

TOPOLOGY = "name: halves\nnodes:\n  box: {kind: ./workers.py:Worker, copies: 3, shards: 1, record: off}\n"
KEYS = [f"box:k{number}" for number in range(4)]


def do(place: Place, line: str) -> str:
    done = place.shell(f"zactor {line}")
    assert done.code == 0, done.out + done.err
    return done.out


@pytest.fixture(scope="module")
def running():
    place = Place()
    shutil.copy(Path(__file__).with_name("workers.py"), place.folder)
    (place.folder / "topology.yaml").write_text(TOPOLOGY)
    try:
        do(place, "up -d")
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("XDG_RUNTIME_DIR", place.environment["XDG_RUNTIME_DIR"])
            with Client("halves") as client:
                client.ask("box:a", Work(), 60.0)
                yield place, client
    finally:
        place.shell("zactor down")
        place.close()


def test_a_handler_that_blocks_the_loop_deposes_nobody_and_is_named(running):
    place, client = running
    term = json.loads(do(place, "ps box --json"))["term"]

    assert client.ask("box:a", Work(seconds=2.5), 60.0) == 2

    assert json.loads(do(place, "ps box --json"))["term"] == term
    assert "its loop is blocked by Worker.work (workers.py:" in do(place, "logs --level warning")


def damage(file: Path, how: str, older: bytes) -> None:
    content = file.read_bytes()
    end = len(content.rstrip(b"\0"))
    if how == "removed":
        file.unlink()
    elif how == "flipped":
        at = end - 5 if file.name.startswith("journal") else 45  # the last record, or the first block
        file.write_bytes(content[:at] + bytes([content[at] ^ 1]) + content[at + 1 :])
    else:
        file.write_bytes({"cut": content[: end * 2 // 3], "emptied": b"", "older": older}[how])


@pytest.mark.parametrize("how", ["cut", "flipped", "emptied", "older", "removed"])
@pytest.mark.parametrize("pattern", ["journal.*", "snapshot.[0-9]*", "length", "copy"])
def test_one_damaged_file_of_one_copy_loses_no_answered_write_while_another_copy_lags(running, pattern, how):
    place, client = running
    folder = place.folder / ".zactor/halves/state/box/1/@shards/@0"
    answered: dict[str, list[int]] = {key: [] for key in KEYS}
    is_over = threading.Event()

    def call(key: str) -> None:
        while not is_over.wait(0.01):
            try:
                answered[key].append(client.ask(key, Work(), 2.0))
            except Failure:
                continue

    def write(count: int) -> None:
        for _ in range(count):
            answered.setdefault("box:own", []).append(client.ask("box:own", Work(), 60.0))

    def newest() -> Path:
        return max(folder.glob(pattern), key=lambda file: (len(file.name), file.name))

    callers = [threading.Thread(target=call, args=(key,)) for key in KEYS]
    for caller in callers:
        caller.start()
    try:
        write(100)
        do(place, "restart box")  # it waits until all three copies are whole
        older = newest().read_bytes()
        do(place, "stop box/2")
        write(20)
        do(place, "stop box/0 box/1")
        damage(newest(), how, older)
        place.shell("zactor start box/1 box/2 --timeout 3s")
        do(place, "start box/0 box/1 box/2")  # on a busy computer, those three seconds end during the checks
        write(5)
    finally:
        is_over.set()
        for caller in callers:
            caller.join()

    for key, numbers in answered.items():
        numbers.append(client.ask(key, Work(), 60.0))
        assert numbers == sorted(numbers), key
        assert max(Counter(numbers).values()) == 1, key
