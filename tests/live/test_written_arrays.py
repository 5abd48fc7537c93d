"""A program whose C code writes into a received array gets right results, also in a reused block."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.live.running import private_runtime

pytestmark = [pytest.mark.live, pytest.mark.costly]

PROGRAM = """
import numpy as np

from tests.support.arrays import unguarded
from zactor import Actor, Message, launch, on


class Tally(Message[np.ndarray]):
    votes: np.ndarray


class Teller(Actor):
    @on
    def tally(self, message: Tally) -> np.ndarray:
        np.add.at(unguarded(message.votes), [1, 1, -1], 1)
        return message.votes


if __name__ == "__main__":
    with launch(__file__) as client:
        for start in range(6):
            votes = client.ask("teller", Tally(votes=np.full(150_000, start)), timeout_s=60)
            np.add.at(unguarded(votes), [2], 4)
            print(int(votes.sum()) - 150_000 * start, votes.flags.writeable)
            del votes
"""


def test_a_handler_and_a_client_write_into_their_arrays_by_c_code(tmp_path: Path) -> None:
    (tmp_path / "tally.py").write_text(PROGRAM)

    with private_runtime():
        done = subprocess.run([sys.executable, "tally.py"], cwd=tmp_path, capture_output=True, text=True, timeout=120)

    assert (done.returncode, done.stdout) == (0, "7 False\n" * 6), done.stderr
