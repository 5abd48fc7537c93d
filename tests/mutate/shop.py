"""A small project with an editable install, on which the tests run `bin/mutate`."""

from __future__ import annotations

import shutil
import subprocess
import sysconfig
import venv
from pathlib import Path

import pytest

from tests.mutate.command import main
from tests.mutate.sandbox import Project

EMPTY_SANDBOX = ["bwrap", "--unshare-all", "--ro-bind", "/", "/", "true"]
HAS_SANDBOX = bool(shutil.which("bwrap")) and subprocess.call(EMPTY_SANDBOX) == 0

needs_sandbox = pytest.mark.skipif(not HAS_SANDBOX, reason="needs user namespaces, and: apt-get install bubblewrap")

PRICES = """\
def price(count):
    return 9 * count if count >= 10 else 10 * count
"""
TEST_PRICES = """\
from shop.prices import price
def test_few(): assert price(1) == 10
def test_many(): assert price(20) == 180
"""


class Shop:
    """A checkout with the package `shop`."""

    def __init__(self, root, capsys):
        self.root = root
        self.project = Project(root, root / ".venv/mutate", ("shop",))
        self._capsys = capsys
        venv.create(root / ".venv", symlinks=True)
        libraries = sysconfig.get_path("purelib", vars={"base": root / ".venv"})
        Path(libraries, "shop.pth").write_text(f"{root}\n{sysconfig.get_path('purelib')}\n")
        self.write({".gitignore": ".venv\n", "shop/__init__.py": ""})
        self.write({"pytest.ini": "[pytest]\naddopts = --disable-plugin-autoload\n"})
        self.project.git("init", "--quiet")
        self.commit()

    def write(self, files):
        for name, text in files.items():
            (self.root / name).parent.mkdir(exist_ok=True)
            (self.root / name).write_text(text)

    def commit(self):
        self.project.git("add", ".")
        self.project.git("-c", "user.name=test", "-c", "user.email=test@example.org", "commit", "-qm", "shop")

    def mutate(self, *words):
        code = main(["-j1", *words], self.project)
        output = self._capsys.readouterr()
        return code, output.out if code < 2 else output.err
