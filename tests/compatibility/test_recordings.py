"""Old recordings of peers with faults open, and a replay that differs names their release.

Both archives are from f72aab8b, of one of three peers of a store in `zactor sim`. `peer.tar.xz` is from before and
after a power failure. In `peers_with_faults.tar.xz`, each peer meets a case for which a rule has changed since.
"""

import json
from pathlib import Path

import pytest

from tests.live.running import unpack
from zactor.cli.common import DIFFERS, OK
from zactor.cli.main import run
from zactor.cli.replaying import show_outcome
from zactor.debug.replays.replay import Replay
from zactor.recording.file import HEAD_VERSION, Recording, read
from zactor.version import VERSION

pytestmark = pytest.mark.costly


def note_of(release: str) -> str:
    return f"zactor {release} made this recording, so use that release to replay it. This is zactor {VERSION}, in which"


def stored(archive: str, file: str, tmp_path: Path) -> Path:
    """Return a folder that has one recording of an archive."""
    unpack(Path(__file__).with_name(archive), tmp_path)
    folder = tmp_path / "run"
    folder.mkdir()
    (tmp_path / file).rename(folder / file)
    return folder


@pytest.mark.parametrize(
    ("archive", "file", "node"),
    [
        ("peer.tar.xz", "kv.1.1.rec", "kv/1"),
        ("peer.tar.xz", "kv.1.2.rec", "kv/1"),
        ("peers_with_faults.tar.xz", "paxos-elected.rec", "kv/1"),
        ("peers_with_faults.tar.xz", "raft-slow.rec", "kv/0"),
        ("peers_with_faults.tar.xz", "raft-torn.rec", "kv/1"),
    ],
)
def test_a_peer_of_0_2_0_is_traced_and_viewed_and_its_replay_names_the_release(tmp_path, capsys, archive, file, node):
    folder = str(stored(archive, file, tmp_path))

    assert run(["trace", "Tick", "-r", folder]) == OK
    assert node in capsys.readouterr().out
    assert run(["view", folder, "--html", str(tmp_path / "page.html")]) == OK
    capsys.readouterr()

    assert run(["replay", node, "-r", folder]) == DIFFERS
    assert note_of("0.2.0") in capsys.readouterr().out
    assert run(["replay", node, "-r", folder, "--json"]) == DIFFERS
    assert json.loads(capsys.readouterr().out)["other_release"].startswith(note_of("0.2.0"))


@pytest.mark.parametrize(("version", "release"), [([], "0.1.0 or earlier"), (["0.4.0"], "0.4.0"), ([VERSION], "")])
def test_only_another_release_is_named(tmp_path, capsys, version, release):
    recording = read(stored("peer.tar.xz", "kv.1.1.rec", tmp_path) / "kv.1.1.rec")
    outcome = Replay(recording, "kv/1").run()
    head = [*recording.head[:HEAD_VERSION], *version]

    assert show_outcome(Recording(recording.name, [(0, head)], True), outcome, as_json=False) == DIFFERS

    said = capsys.readouterr().out
    assert note_of(release) in said if release else "made this recording" not in said
