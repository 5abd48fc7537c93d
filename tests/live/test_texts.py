"""People always read text, whatever a node writes: in logs, errors, reasons and on the terminal."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from tests.live.running import PATIENCE_S, Launched, eventually, kind, word, zactor
from zactor.errors import ActorFailed, ConnectionLost, Refused

pytestmark = [pytest.mark.live, pytest.mark.costly]

TOPOLOGY = f"""\
name: quotes
nodes:
  quotes: {{kind: {kind("Quotes")}, restart: {{backoff: 1ms..2ms}}}}
  watcher: {{kind: {kind("Watcher")}, links: {{target: quotes}}}}
processes:
  one: {{nodes: [quotes]}}
"""


@pytest.mark.parametrize("options", [[], ["--inline"]])
def test_a_file_name_that_is_no_utf8_ends_no_process_and_is_read_everywhere(tmp_path: Path, options: list[str]) -> None:
    with Launched(tmp_path, TOPOLOGY, *options) as launched:
        launched.ready()

        async def main() -> tuple[str, ...]:
            async with launched.client() as client:
                quotes = client.ref("quotes")
                pid = await client.ask(quotes, word("Pid")(), PATIENCE_S)
                assert await client.ask(quotes, word("Quote")(how="log"), PATIENCE_S) == "said"
                with pytest.raises(Refused, match=r"caf\\udce9.txt is empty"):
                    await client.ask(quotes, word("Quote")(how="refuse"), PATIENCE_S)
                with pytest.raises(ActorFailed, match="its answer cannot be sent"):
                    await client.ask(quotes, word("Quote")(how="answer"), PATIENCE_S)
                with pytest.raises(ActorFailed, match=r"caf\\udce9.txt is empty"):
                    await client.ask(quotes, word("Quote")(how="fail"), PATIENCE_S)
                assert await client.ask(quotes, word("Pid")(), PATIENCE_S) == pid
                told: tuple[str, ...] = await client.ask(client.ref("watcher"), word("Told")(), PATIENCE_S)
                return told

        assert r"down: ValueError: caf\udce9.txt is empty" in asyncio.run(main())
        ps = zactor("ps", "--json", folder=tmp_path).stdout
        logs = zactor("logs", "-n", "quotes", folder=tmp_path).stdout

    assert r"caf\\udce9.txt is empty" in ps
    assert r"file=caf\udce9.txt" in logs
    assert r"ValueError: caf\udce9.txt is empty" in logs


PRINTERS = f"""\
name: printers
nodes:
  first: {{kind: {kind("Printer")}, restart: {{backoff: 1ms..2ms}}}}
  second: {{kind: {kind("Printer")}}}
processes:
  both: {{nodes: [first, second]}}
"""


def have_printed(launched: Launched, node: str, how: str) -> None:
    async def main() -> None:
        async with launched.client() as client:
            await client.ask(client.ref(node), word("Print")(how=how), PATIENCE_S)

    asyncio.run(main())


def lines_of(folder: Path) -> list[str]:
    """The output of `logs`, without times and warnings that depend on how busy this machine is."""
    lines = zactor("logs", folder=folder).stdout.splitlines()
    return [" ".join(line.split()[1:]) for line in lines if "slow_handler" not in line and "stood_still" not in line]


@pytest.mark.parametrize("options", [[], ["--inline"]])
def test_what_is_printed_is_in_the_logs_with_the_node_that_did_it(tmp_path: Path, options: list[str]) -> None:
    with Launched(tmp_path, PRINTERS, *options) as launched:
        have_printed(launched.ready(), "second", "ways")
        lines = lines_of(tmp_path)
        why = zactor("why", "second", folder=tmp_path).stdout

    assert lines == [
        "second [info ] counting shelf 4",
        "second [info ] counted",
        "second [info ] half",
        "second [warning] a line",
        "second [warning] battery is low logger=scales",
        "second [info ] from a coroutine",
        "second [info ] from a thread",
    ]
    assert "printed last:" in why
    assert "from a thread" in why
    assert launched.text().count("counting shelf 4\n") == 1
    assert ("] counting shelf 4\n" in launched.text()) != bool(options)  # inline, it is the program's own print


def test_what_comes_past_python_is_in_the_logs_with_its_process_and_steers_no_terminal(tmp_path: Path) -> None:
    with Launched(tmp_path, PRINTERS) as launched:
        have_printed(launched.ready(), "first", "past Python")

        lines = eventually(lambda: len(lines := lines_of(tmp_path)) == 2 and lines)

    assert lines == [r"both [warning] \x1b[31mred\xff", "both [warning] from a program"]


@pytest.mark.parametrize(
    ("how", "last", "why"),
    [
        ("killed", "first [info ] the last words", "the last words"),
        ("aborted", "both [warning] terminate calledFatal Python error: Aborted", "in print_it"),
    ],
)
def test_the_last_words_of_a_process_are_kept_also_without_a_line_end(
    tmp_path: Path, how: str, last: str, why: str
) -> None:
    with Launched(tmp_path, PRINTERS) as launched:
        with pytest.raises(ConnectionLost):
            have_printed(launched.ready(), "first", how)
        eventually(lambda: "process both restarting" in launched.text())
        lines = lines_of(tmp_path)
        shown = zactor("why", "first", folder=tmp_path).stdout

    restarted = next(index for index, line in enumerate(lines) if "process_restarting" in line)
    assert last in lines[:restarted]
    assert why in shown.partition("printed last:")[2]
