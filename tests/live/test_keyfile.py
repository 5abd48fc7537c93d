"""What a program makes of the answers that processes give it."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from zactor.errors import UserError
from zactor.live.home.keyfile import KeyHome, ReceivedBooks
from zactor.live.net.curve import KeyPair, new_secret
from zactor.live.world import Book, BookEntry


class Answers:
    """Processes that have answered already."""

    def __init__(self, *books: Book) -> None:
        self._books = iter(books)
        self.addresses: list[str] = []
        self.problems: dict[str, str] = {}
        self.heard_s = 0.0

    def look(self) -> bytes | None:
        book = next(self._books, None)
        return None if book is None else msgspec.json.encode(book)

    def use(self, addresses: Iterator[str]) -> None:
        self.addresses = list(addresses)

    def refused(self) -> str:
        return ""

    def close(self) -> None: ...


@pytest.fixture
def home(tmp_path: Path) -> KeyHome:
    secret = new_secret()
    file = {"topology": "t", "name": "report", "secret": secret, "server": KeyPair.of(secret).public.decode()}
    (tmp_path / "report.key").write_bytes(msgspec.json.encode({**file, "addresses": ["tcp://127.0.0.1:1"]}))
    return KeyHome(tmp_path / "report.key")


def book(version: int, run: str, port: int) -> Book:
    return Book(
        version,
        run,
        {"a": "a"},
        {"a": BookEntry(1, 1, f"tcp://h:{port}|tcp://h:{port + 1}")},
        kinds={"a": ("hello.greeter", "")},
    )


def answered(home: KeyHome, *books: Book) -> tuple[ReceivedBooks, Answers]:
    told = home.books()
    told.close()
    told._inquiry = answers = Answers(*books)  # type: ignore[assignment]
    return told, answers


def test_a_process_that_knows_less_does_not_lead_back_to_an_older_run(home: KeyHome) -> None:
    """Such as one on a host that was cut off when the topology went down."""
    told, answers = answered(home, book(9, "new", 5000), book(3, "old", 6000), book(10, "new", 7000))

    assert [(run, None if found is None else found.version) for run, found in (told.look() for _ in range(4))] == [
        ("new", 9),
        ("new", None),
        ("new", 10),
        ("new", None),
    ]
    assert answers.addresses == ["tcp://h:7000"]


def test_a_book_has_the_program_s_own_key(home: KeyHome) -> None:
    told, _ = answered(home, book(1, "r", 5000))

    _, found = told.look()

    assert found is not None
    assert KeyPair.of(found.curve).public.decode() == found.server
    assert home.read_run("r").processes[0].instances[0].kind == "hello.greeter"


def test_what_needs_the_topology_s_folder_is_refused_by_name(home: KeyHome) -> None:
    for get in (lambda: home.state, lambda: home.run_folder("r"), lambda: home.sockets, lambda: home.read_run("r")):
        with pytest.raises(UserError, match=r"report\.key: a key file only lets a client ask, tell and watch nodes"):
            get()


@pytest.mark.parametrize(
    ("has_answered", "refusal", "silent_s", "says"),
    [
        (False, "", 4, ""),
        (False, "", 6, "no process of t answers"),
        (False, "revoked", 0.5, ""),
        (False, "revoked", 2, "has rejected the key report"),
        (True, "", 600, ""),
        (True, "revoked", 4, ""),
        (True, "revoked", 6, "has rejected the key report"),
    ],
)
def test_a_client_gives_up_only_after_a_lasting_refusal_or_if_nobody_has_ever_answered(
    home: KeyHome, monkeypatch: pytest.MonkeyPatch, has_answered: bool, refusal: str, silent_s: float, says: str
) -> None:
    clock = SimpleNamespace(monotonic=lambda: 1000.0)
    monkeypatch.setattr("zactor.live.home.keyfile.time", clock)
    told, answers = answered(home, *[book(1, "r", 5000)] * has_answered)
    told.look()
    answers.heard_s = 2000.0 if has_answered else 0.0
    clock.monotonic = lambda: (answers.heard_s or 1000.0) + silent_s
    monkeypatch.setattr(answers, "refused", lambda: refusal)

    if says:
        with pytest.raises(UserError, match=says):
            told.look()
        answers._books = iter([book(1, "r", 5000)])
        assert told.look()[1] is not None
    else:
        assert told.look()[1] is None


def test_the_same_book_from_another_process_is_no_news(home: KeyHome) -> None:
    told, _ = answered(home, book(0, "r", 5000), book(0, "r", 5000))

    assert [told.look()[1] is None for _ in range(2)] == [False, True]
