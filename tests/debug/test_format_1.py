"""Recordings with frames of the first protocol are read and replayed.

`format-1` is a run of `configs/quickstart.yaml`, with some commands of the file system, made by d150354.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from zactor.debug.replays.replay import Replay
from zactor.recording.extract import ActorExtract
from zactor.recording.file import read

RUN = Path(__file__).parent / "format-1"


@pytest.mark.parametrize(("node", "outputs"), [("caller", 2), ("greeter", 2)])
def test_an_actor_does_again_what_it_did(node: str, outputs: int) -> None:
    outcome = Replay(read(RUN / f"{node}.1.rec"), node).run()

    assert (outcome.difference, outcome.outputs) == (None, outputs)


def test_messages_from_other_processes_are_found_in_their_frames() -> None:
    """The actor itself may do otherwise today."""
    recording = read(RUN / "store.0.1.rec")

    kinds = [mail.wire for turn in ActorExtract(recording, "store/0").all_turns() for mail in turn.mail]

    assert recording.damage == []
    assert kinds == ["files.Survey", "files.StoreSmall", "files.Survey", "files.Survey"]
