"""A topology that begins on an earlier release, and whose installation is replaced while it runs."""

import sys

from tests.cli.transcript import Place
from tests.support.older import unpacked


class Installation:
    """The folder from which commands and nodes import zactor. It links to the code of a release at first."""

    def __init__(self, release, topology, tmp_path_factory):
        self.older = unpacked(release, tmp_path_factory.getbasetemp())
        self._link = tmp_path_factory.mktemp("installation") / "installed"
        self._link.symlink_to(self.older)
        self.place = Place(has_own_code=True)
        (self.place.folder / "mixed.yaml").write_text(topology)

    def install(self, code):
        self._link.unlink()
        self._link.symlink_to(code)

    def zactor(self, line, code=None, *, fails=False):
        """Run a command of the installed zactor, or of `code`. Return how it ended."""
        done = self.place.shell(f"PYTHONPATH={code or self._link} {sys.executable} -P -m zactor.cli.main {line}")
        assert bool(done.code) == fails, done.err + done.out
        return done

    def __enter__(self):
        return self

    def __exit__(self, *_error):
        self.place.shell("zactor down")
        self.place.close()
