"""An agent finds its folder again, also where several hosts are one computer."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from zactor.errors import UserError
from zactor.launchers import hand
from zactor.launchers.hand import _home_of

pytestmark = pytest.mark.costly

HOSTS, TIMES = 8, 200


def test_several_hands_of_one_computer_note_their_folders_at_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))

    def begin(number: int) -> None:
        for _ in range(TIMES):
            assert _home_of("t", f"{tmp_path}/{number}").folder == tmp_path / str(number) / "t"

    with ThreadPoolExecutor(HOSTS) as hosts:
        list(hosts.map(begin, range(HOSTS)))

    assert _home_of("t", "").folder in [tmp_path / str(number) / "t" for number in range(HOSTS)]


def test_an_agent_that_cannot_start_says_why_at_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr(hand, "agent_program", lambda *_: ["sh", "-c", "echo 'zactor: no locks' >&2; exit 1"])

    with pytest.raises(UserError, match=r"agent on the host \(folder .*/t\) cannot start: no locks$"):
        hand._connected(_home_of("t", ""))
