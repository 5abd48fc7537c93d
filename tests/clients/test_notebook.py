"""A notebook launches topologies: its cells run while the kernel's own loop does."""

from __future__ import annotations

import os
import re
import signal
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from jupyter_client.manager import start_new_kernel

from tests.launchers.end_to_end.test_launched import GREETER
from tests.live.running import PATIENCE_S, alive, eventually
from tests.support.groups import installed_group

pytestmark = [pytest.mark.costly, pytest.mark.live]

Cell = Callable[[str], str]

FILE = "name: mine\nnodes:\n  greeter: {kind: ./greeter.py:Greeter}\n"

FILES = """\
name: files
nodes:
  metadata: {kind: files.metadata, links: {servers: store}}
  store: {kind: files.server, replicas: 2}
"""

README = Path(__file__).parents[2] / "nodes" / "files" / "README.md"


@pytest.fixture
def cell(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cell]:
    """Runs a cell of one notebook, and gives what it shows."""
    for name in ("CONFIG", "DATA", "RUNTIME"):
        monkeypatch.setenv(f"JUPYTER_{name}_DIR", str(tmp_path / "jupyter"))
    monkeypatch.setenv("IPYTHONDIR", str(tmp_path / "ipython"))
    (tmp_path / "greeter.py").write_text(GREETER)
    (tmp_path / "t.yaml").write_text(FILE)
    manager, client = start_new_kernel(startup_timeout=PATIENCE_S, cwd=str(tmp_path))

    def run(code: str) -> str:
        shown: list[str] = []

        def hear(message: dict[str, Any]) -> None:
            content = message["content"]
            shown.append(content.get("text") or content.get("evalue") or content.get("data", {}).get("text/plain", ""))

        client.execute_interactive(code, timeout=PATIENCE_S, output_hook=hear)
        return "".join(shown).strip()

    try:
        assert run("import os, contextlib, zactor\nfrom zactor import Actor, Node, Topology, on") == ""
        yield run
    finally:
        client.stop_channels()
        manager.shutdown_kernel(now=True)
        manager.cleanup_resources()


@pytest.mark.extra
def test_a_cell_launches_a_file(cell: Cell) -> None:
    assert cell("from greeter import Greet") == ""
    assert cell("async with zactor.launch('t.yaml') as run:\n  print(await run.ask('greeter', Greet(name='x')))") == (
        "Hello, x!"
    )
    assert "use: async with" in cell("with zactor.launch('t.yaml'): pass")


@pytest.mark.extra
def test_cells_share_what_one_of_them_launches_even_with_a_class_of_a_cell(cell: Cell) -> None:
    assert cell(GREETER) == ""
    assert cell("class Polite(Greeter):\n  pass\nmine = Topology(name='mine', nodes={'greeter': Node(Polite)})") == ""
    assert "launch it with inline=True" in cell("zactor.launch(mine)")

    assert cell("stack = contextlib.AsyncExitStack()") == ""
    assert cell("run = await stack.enter_async_context(zactor.launch(mine, inline=True))") == ""
    assert cell("await run.ask('greeter', Greet(name='y'))") == "'Hello, y!'"
    assert cell("await stack.aclose()") == ""


@pytest.fixture
def files_cell(cell: Cell, tmp_path: Path) -> Cell:
    """A notebook in which a file system runs."""
    (tmp_path / "files.yaml").write_text(FILES)
    assert cell("stack = contextlib.AsyncExitStack()") == ""
    assert cell("run = await stack.enter_async_context(zactor.launch('files.yaml'))") == ""
    return cell


def test_cells_read_and_write_files_by_their_urls(files_cell: Cell) -> None:
    assert (
        files_cell("import fsspec\nwith fsspec.open('zactor://files/docs/a', 'w') as file:\n  file.write('hello')")
        == ""
    )
    assert files_cell("fsspec.open('zactor://files/docs/a').open().read()") == "b'hello'"
    # It calls file systems from a loop of its own.
    assert files_cell("from fsspec.generic import rsync\nfsspec.filesystem('memory').pipe('/t/b', b'2')") == ""
    files_cell("rsync('memory:///t', 'zactor://files/copy')")
    assert files_cell("fsspec.filesystem('zactor').find('/')") == "['/copy/b', '/docs/a']"


@pytest.mark.extra
def test_cells_run_the_lines_for_pandas_that_the_readme_has(files_cell: Cell) -> None:
    assert files_cell(f"import sys; sys.path.append({str(installed_group('dataframes'))!r})") == ""
    lines = re.findall(r"```python\n(import pandas\n.*?)```", README.read_text(), re.DOTALL)
    assert (
        files_cell("import fsspec\nfs = fsspec.filesystem('zactor')\nfs.pipe('/docs/table.csv', b'a,b\\n1,2\\n')") == ""
    )

    assert [files_cell(code.replace("zactor://disk/", "zactor://files/")) for code in lines] == [""]

    assert files_cell("pandas.read_csv('zactor://files/docs/copy.csv')['b'].tolist()") == "[2]"


@pytest.mark.extra
def test_what_a_notebook_has_launched_ends_with_it(cell: Cell) -> None:
    pid = int(cell("run = await zactor.launch('t.yaml').__aenter__()\nprint(run.book.processes['greeter'].pid)"))
    assert alive(pid)

    os.kill(int(cell("print(os.getpid())")), signal.SIGKILL)

    eventually(lambda: not alive(pid))


LOUD = """
from zactor import Actor, method
class Loud(Actor):
    @method
    def fail(self) -> int:
        print("printed")
        self.log.info("logged")
        return {}["x"]
"""


@pytest.mark.extra
@pytest.mark.parametrize("inline", [False, True])
def test_a_cell_shows_what_an_actor_prints_logs_and_raises(cell: Cell, tmp_path: Path, inline: bool) -> None:
    (tmp_path / "loud.py").write_text(LOUD)
    assert cell("from loud import Loud") == ""

    shown = cell(f"async with zactor.launch(Loud, inline={inline}) as run:\n  await run.ask('loud', Loud.fail())")

    assert [shown.count(each) for each in ("printed\n", "] logged\n", 'return {}["x"]')] == [1, 1, 1], shown
