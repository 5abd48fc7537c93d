"""`configs/files.yaml` with real processes: servers go and come by the file and `up` alone, and folders get lost."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random
from threading import Event
from urllib.request import Request, urlopen

import pytest

from nodes.files.clients.connect import Files
from tests.docs.pages import ROOT
from tests.live.running import Launched, eventually, private_runtime, tried, zactor
from zactor.errors import UserError

pytestmark = [pytest.mark.live, pytest.mark.extra]

TOPOLOGY = (ROOT / "configs" / "files.yaml").read_text()
ONE_IN_EACH_ZONE = TOPOLOGY.replace("replicas: 2", "replicas: 1")
ONE_ZONE = TOPOLOGY.replace("[near, far]", "[near]").partition("  far:")[0]


@pytest.fixture(autouse=True)
def runtime() -> Iterator[None]:
    with private_runtime():
        yield


def run(launched: Launched, *words: str, code: int = 0) -> str:
    done = zactor(*words, folder=launched.folder, code=code)
    return done.stdout + done.stderr


def change(launched: Launched, text: str, code: int = 0) -> str:
    launched.file.write_text(text)
    return run(launched, "up", "-d", str(launched.file), code=code)


def content_of(number: int) -> bytes:
    return Random(number).randbytes(400_000 if number % 8 == 0 else 3_000)


@pytest.mark.parametrize("smaller", [ONE_IN_EACH_ZONE, ONE_ZONE], ids=["one in each zone", "a whole zone"])
def test_two_file_servers_go_while_files_are_put(tmp_path: Path, smaller: str) -> None:
    def put_until(files: Files, enough: Event) -> int:
        count = 0
        while not enough.wait(0.02):
            files.put(content_of(count), f"/{count}")
            count += 1
        return count

    with Launched(tmp_path, TOPOLOGY) as launched, Files(launched.ready().file) as files, ThreadPoolExecutor() as pool:
        putting = pool.submit(put_until, files, enough := Event())
        try:
            eventually(lambda: files.space().files > 80)
            change(launched, smaller)
        finally:
            enough.set()
        count = putting.result()

        assert run(launched, "fs", "fsck", "--verify").endswith("no problem\n")
        assert [number for number in range(count) if files.read(f"/{number}") != content_of(number)] == []
        assert " 2 up " in (shown := run(launched, "fs", "df"))
        assert "lost" not in shown
        assert {each.incarnation for each in launched.book().processes.values()} == {1}

        assert "lower `copies`" in change(launched, ONE_ZONE.replace("replicas: 2", "replicas: 1"), code=2)
        change(launched, TOPOLOGY)
        assert [each.room > 0 for each in files.space().servers] == [True] * 4


def test_a_gateway_and_a_client_follow_the_replicas_of_the_metadata_server(tmp_path: Path) -> None:
    text = (ROOT / "configs" / "s3.yaml").read_text().replace(":9000", ":0")
    with Launched(tmp_path, text) as launched, Files(launched.ready().file) as files:
        url, before = run(launched, "ask", "s3", "Endpoint").strip(), launched.book().processes["s3"].pid
        files.mkdir("/bucket")

        for replicas, stopped in ((1, ""), (3, "metadata/0"), (2, "")):
            change(launched, text.replace("kind: files.metadata", f"kind: files.metadata, replicas: {replicas}"))
            if stopped:
                run(launched, "stop", stopped)
            with urlopen(Request(f"{url}/bucket/{replicas}", b"by S3", method="PUT"), timeout=60):
                assert files.read(f"/bucket/{replicas}") == b"by S3"
            if stopped:
                run(launched, "start", stopped)

        assert launched.book().processes["s3"].pid == before


def test_a_metadata_server_with_an_older_folder_is_degraded_until_it_is_recovered(tmp_path: Path) -> None:
    with Launched(tmp_path, ONE_ZONE.replace("replicas: 3", "settings: {survey_every: 200ms}")) as launched:
        folder = launched.ready().home.state / "metadata"
        run(launched, "fs", "put", str(launched.file), "/early")
        shutil.copytree(folder, tmp_path / "copy")
        for number in range(3):
            run(launched, "fs", "put", str(launched.file), f"/late{number}")
        for file in (tmp_path / "copy").glob("[a-z]*"):  # under the feet of the process: the launcher cannot know
            shutil.copy(file, folder / "new")
            (folder / "new").replace(folder / file.name)
        run(launched, "kill", "metadata")

        eventually(lambda: "state_outdated" in run(launched, "ps"))
        run(launched, "raft", "recover", "metadata", "--yes")
        eventually(lambda: "warning" not in tried("fs", "df", folder=launched.folder).stdout)
        assert run(launched, "fs", "fsck", "--verify").startswith("1 file, ")


def test_data_that_is_out_of_reach_is_named_and_comes_back_with_its_folder(tmp_path: Path) -> None:
    text = ONE_ZONE.replace("replicas: 3", "settings: {copies: 1}")
    with Launched(tmp_path, text) as launched, Files(launched.ready().file) as files:
        files.put(b"only here", "/a")
        (holder,) = files.content("/a").chunks[0].servers
        run(launched, "stop", "near")
        assert "1 chunk has no copy" in run(launched, "fs", "df", code=3)
        assert "out of service" in run(launched, "fs", "put", str(launched.file), "/b", code=1)

        shutil.move(launched.home.state / holder, tmp_path / "unmounted")
        run(launched, "start", "near")
        eventually(lambda: "data_out_of_reach" in run(launched, "ps") and "state_lost" in run(launched, "ps"))
        assert json.loads(run(launched, "fs", "df", "--json", code=3))["out_of_reach"] == 1
        assert "/a" in run(launched, "fs", "fsck", code=3)

        run(launched, "stop", holder)
        shutil.rmtree(launched.home.state / holder)
        shutil.move(tmp_path / "unmounted", launched.home.state / holder)
        run(launched, "start", holder)
        eventually(lambda: "warning" not in tried("fs", "df", folder=launched.folder).stdout)
        assert files.read("/a") == b"only here"

        assert "no file server near/7" in run(launched, "fs", "drain", "near/7", code=1)
        with pytest.raises(UserError, match="Did you mean 'metadata'"):
            Files(launched.file, node="metadta")
