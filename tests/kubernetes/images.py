"""Images for the tests, built from `configs/Containerfile` without a registry: debootstrap makes their base.

`ZACTOR_TEST_IMAGES=DIR` keeps the base and the layers there, which saves minutes in the next run.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

from tests.kubernetes.cluster import alone
from tests.launchers.end_to_end.test_upgrade import CHANGES, LONGER, later
from zactor.kernel.formats.wire import PROTOCOLS
from zactor.version import VERSION

ROOT = Path(__file__).parents[2]
INSTALLED = "/usr/local/lib/python3.11/dist-packages/zactor"

THIS, LATER, FOREIGN = f"localhost/zactor:{VERSION}", "localhost/zactor:later", "localhost/zactor:foreign"
"""This version, a later one that talks to it, and one that does not."""

SAVING = "localhost/zactor:s3fs"
"""This version with the package for saves to S3."""

BASE = "localhost/debian:slim"
SLIM = ("usr/share/doc", "usr/share/info", "usr/share/locale", "usr/share/man", "var/cache/apt", "var/lib/apt/lists")
"""The folders that Debian's slim image leaves empty."""


class Builder:
    """buildah with a store of its own."""

    def __init__(self, folder: Path) -> None:
        self._folder = Path(os.environ.get("ZACTOR_TEST_IMAGES", folder))
        self._folder.mkdir(exist_ok=True)

    def run(self, *words: object) -> str:
        """Return the output of a command of buildah."""
        store = [f"--root={self._folder}/store", f"--runroot={self._folder}/run", "--storage-driver=overlay"]
        done = subprocess.run(
            ["unshare", "--mount", "buildah", *store, *map(str, words)], text=True, capture_output=True
        )
        assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-3000:]
        return done.stdout.strip()

    @alone()
    def archives(self) -> list[Path]:
        """Build all images, and return their archives: first that of this version."""
        if "localhost/debian" not in self.run("images"):
            self._base()
        trusted = [f"--secret=id=certificates,src={os.environ['PIP_CERT']}"] if "PIP_CERT" in os.environ else []
        ignored = self._folder / "ignored"
        ignored.write_text("**/__pycache__\n")  # else each run of tests would outdate the cached layers
        flags = [f"--file={ROOT}/configs/Containerfile", f"--build-arg=BASE={BASE}", f"--ignorefile={ignored}"]
        flags += trusted
        self._build(THIS, ROOT, *flags)
        self._build(SAVING, ROOT, *flags, "--build-arg=PACKAGES=s3fs")
        newer = {name: later(name, (ROOT / "zactor" / name).read_text()) for name in CHANGES | LONGER}
        foreign = newer["kernel/formats/wire.py"].replace(f"= {(PROTOCOLS[0], PROTOCOLS[1] + 1)}", "= (90, 90)")
        self._derive(LATER, f"FROM {THIS}\nCOPY . {INSTALLED}", newer)
        self._derive(FOREIGN, f"FROM {LATER}\nCOPY . {INSTALLED}", {"kernel/formats/wire.py": foreign})
        self._derive("localhost/pause:1", f'FROM {BASE}\nCMD ["bash", "-c", "sleep infinity & wait"]', {})
        return [self._archive(name) for name in (THIS, LATER, FOREIGN, SAVING, "localhost/pause:1")]

    def _archive(self, name: str) -> Path:
        path = self._folder / f"{name.partition(':')[2]}.tar"
        path.unlink(missing_ok=True)
        self.run("push", name, f"docker-archive:{path}:{name}")
        return path

    def _base(self) -> None:
        root = self._folder / "context"
        subprocess.run(
            ["unshare", "--mount", "debootstrap", "--variant=minbase", "bookworm", root],
            check=True,
            capture_output=True,
        )
        for name in (*SLIM, "dev"):
            shutil.rmtree(root / name)
            (root / name).mkdir()
        unwanted = "".join(f"path-exclude /{name}/*\n" for name in SLIM if name.startswith("usr"))
        self._derive(BASE, "FROM scratch\nCOPY . /", {"etc/dpkg/dpkg.cfg.d/slim": unwanted})

    def _derive(self, name: str, recipe: str, files: dict[str, str]) -> None:
        context = self._folder / "context"
        context.mkdir(exist_ok=True)
        for path, text in files.items():
            (context / path).parent.mkdir(parents=True, exist_ok=True)
            (context / path).write_text(text)
        (self._folder / "recipe").write_text(recipe)
        self._build(name, context, f"--file={self._folder}/recipe")
        shutil.rmtree(context)

    def _build(self, name: str, context: Path, *flags: str) -> None:
        self.run("build", "--isolation=chroot", "--layers", "--pull-never", f"--tag={name}", *flags, context)
