"""A project that is exported in this process, a kubectl that answers from files, and pods without a kubelet."""

from __future__ import annotations

import base64
import io
import os
import re
import tempfile
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from ruamel.yaml import YAML

from zactor.cli.main import run
from zactor.kubernetes.inside import FILE, inside
from zactor.kubernetes.manifests import MOUNTS
from zactor.topology.model import Topology

USUAL = re.compile("--offline: did not look|nothing to compare with")
"""Lines that a first export always says."""


class Said(NamedTuple):
    code: int
    out: str
    err: list[str]


class Project:
    """A folder that is the current one."""

    def __init__(self, folder: Path, patch: pytest.MonkeyPatch) -> None:
        self.folder, self.patch = folder / "project", patch
        self.folder.mkdir()
        patch.chdir(self.folder)
        for name in ("ZACTOR_DIR", "ZACTOR_SET", "PYTHONPATH"):
            patch.delenv(name, raising=False)

    def put(self, name: str, content: str | bytes, mode: int = 0o644) -> None:
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content.encode() if isinstance(content, str) else content)
        path.chmod(mode)

    def zactor(self, *words: str) -> Said:
        out, err = io.StringIO(), io.StringIO()
        with redirect_stdout(out), redirect_stderr(err):
            code = run(list(words))
        return Said(code, out.getvalue(), [line for line in err.getvalue().splitlines() if not USUAL.search(line)])

    def export(self, file: str = "t.yaml", *flags: str) -> Said:
        return self.zactor("export", "kubernetes", file, "--offline", "-o", "out", *flags)

    def objects(self) -> dict[tuple[str, str], Any]:
        """Return the exported objects by kind and name."""
        found = [each for path in self.folder.glob("out/*.yaml") for each in YAML(typ="safe").load_all(path)]
        return {(each["kind"], each["metadata"]["name"]): each for each in found}

    def template(self, name: str) -> Any:
        return self.objects()["StatefulSet", name]["spec"]["template"]

    def holders(self, secret: str) -> set[tuple[str, int]]:
        """Return the files that have a text, also in Base64 or hexadecimal digits, each with its mode."""
        plain = secret.encode()
        forms = [plain, plain.hex().encode(), *(base64.b64encode(plain[skip:])[:-4] for skip in range(3))]
        return {
            (str(path.relative_to(self.folder)), path.stat().st_mode & 0o777)
            for path in self.folder.rglob("*")
            if path.is_file() and any(form in path.read_bytes() for form in forms)
        }

    def in_pod(self, name: str) -> Topology:
        """Mount the volumes of a set's first pod, and return the topology that it reads, far from this project."""
        objects, pod = self.objects(), Path(tempfile.mkdtemp(dir=self.folder.parent))
        spec = self.template(name)["spec"]
        places = {each["name"]: each["mountPath"] for each in spec["containers"][0]["volumeMounts"]}
        for volume in spec["volumes"]:
            if source := volume.get("configMap"):
                found = objects["ConfigMap", source["name"]]
                files = {key: text.encode() for key, text in found.get("data", {}).items()}
                files |= {key: base64.b64decode(text) for key, text in found.get("binaryData", {}).items()}
            elif source := volume.get("secret"):
                found = objects["Secret", source["secretName"]]
                files = {key: base64.b64decode(text) for key, text in found["data"].items()}
            else:
                continue
            for item in source.get("items") or [{"key": key, "path": key} for key in files]:
                path = pod / places[volume["name"]][1:] / item["path"]
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_bytes(files[item["key"]])
                path.chmod(item.get("mode", source.get("defaultMode", 0o644)))
        with pytest.MonkeyPatch.context() as patch:
            patch.chdir(pod)
            patch.setattr(tempfile, "tempdir", str(pod))
            for variable in [each for each in os.environ if each.startswith(("TEST_", "ZACTOR_", "PYTHONPATH"))]:
                patch.delenv(variable)
            for variable in ("POD", "ADDRESS", "LAUNCHER", "DIR", "NAMESPACE", "ZONE"):
                patch.setenv(f"ZACTOR_{variable}", "x")
            return inside(pod / MOUNTS[1:] / FILE).topology
