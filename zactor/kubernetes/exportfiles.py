"""Writes the files of an export: all or none. Files with secrets get mode 600 and a line in `.gitignore`.

Since `kubectl apply` removes nothing, this also finds the objects that an earlier export had and a new one lacks.
"""

from __future__ import annotations

import io
import os
import re
import sys
from collections.abc import Collection, Iterable, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

import msgspec

from zactor.kubernetes.kubectl import Kubectl
from zactor.kubernetes.manifests import COMPONENT, INSTANCE, SECRET_FILE, SECRET_FILES, Manifests, Object
from zactor.live.home.folders import make_folder
from zactor.storage.atomic import put_in_place

IGNORE = ".gitignore"

OBJECT_KINDS = "statefulsets,services,poddisruptionbudgets,configmaps,secrets,cronjobs,networkpolicies"
"""The kinds of objects that an export may have or lack."""

_HEAD = re.compile(
    r"^kind: (\w+)\nmetadata:\n  name: '?([\w-]+)'?\n(?:  .*\n)*?    " + COMPONENT + r": '?([\w-]+)", re.M
)


def write_all(folder: Path, texts: Mapping[str, str], secret: Collection[str]) -> None:
    """Write files into a folder. No old file is replaced until all new files are complete. Raises `OSError`.

    Only the user can read the files in `secret`, and their names are added to the folder's `.gitignore`.
    """
    contents = {name: os.fsencode(text) for name, text in texts.items()}
    ignored = (folder / IGNORE).read_bytes().splitlines() if (folder / IGNORE).exists() else []
    if missing := [name.encode() for name in texts if name in secret and name.encode() not in ignored]:
        contents = {IGNORE: b"\n".join([*ignored, *missing, b""])} | contents
    folder.mkdir(parents=True, exist_ok=True)
    parts = {name: folder / f".{os.urandom(8).hex()}.part" for name in contents}
    try:
        for name, part in parts.items():
            part.touch(0o600 if name in secret else 0o666, exist_ok=False)
            part.write_bytes(contents[name])
        for name, part in parts.items():
            put_in_place(part, folder / name)
    finally:
        for part in parts.values():
            part.unlink(missing_ok=True)


class ManifestFiles:
    """Writes the Kubernetes manifests of a topology to the folder `output`, or else to standard output.

    For standard output, the keys are stored in the file `kept`, and the names of the objects in a file beside it.
    """

    def __init__(self, topology: str, kept: Path, output: Path | None) -> None:
        self._topology = topology
        self._kept = kept
        self._output = output
        self._listed = kept.with_suffix(".objects")
        self._head = f"# Written by `zactor export kubernetes` for {topology}. The next export replaces this file.\n"
        paths = [path for path in output.glob("*.yaml") if path.is_file()] if output is not None else []
        texts = {path.name: path.read_text(errors="replace") for path in paths}
        self._earlier = {name: text for name, text in texts.items() if self._head in text}

    def objects(self) -> set[Named]:
        """Return the kinds and names of the Kubernetes objects that the last export wrote."""
        if self._output is not None:
            return names_in("".join(self._earlier.values()))
        try:
            return msgspec.json.decode(self._listed.read_bytes(), type=set[Named])
        except (FileNotFoundError, msgspec.MsgspecError):
            return set()

    def foreign(self, names: Iterable[str]) -> list[str]:
        """Return an error text if the export would overwrite a file that no export of this topology wrote."""
        paths = [self._output / name for name in names if name not in self._earlier] if self._output else []
        there = [path for path in paths if path.exists()]
        return [f"{path} is not from an export of {self._topology}; name another folder" for path in there[:1]]

    def write(self, texts: dict[str, str]) -> None:
        """Write the manifests to the folder, and remove outdated ones. Without a folder, print them."""
        if self._output is None:
            names = msgspec.json.encode(sorted(names_in("".join(texts.values())))).decode()
            make_folder(self._kept.parent)
            write_all(
                self._kept.parent, {self._kept.name: texts[SECRET_FILE], self._listed.name: names}, [self._kept.name]
            )
            if isinstance(sys.stdout, io.TextIOWrapper):
                sys.stdout.reconfigure(encoding="utf-8")  # the manifests hold code, and kubectl reads no locale
            sys.stdout.writelines(texts.values())
            return
        write_all(self._output, {name: self._head + text for name, text in texts.items()}, SECRET_FILES)
        for name in self._earlier.keys() - texts.keys():
            (self._output / name).unlink()


class Named(NamedTuple):
    """The kind, the name and the component label of a Kubernetes object."""

    kind: str
    name: str
    component: str


def names_of(objects: Iterable[Object]) -> set[Named]:
    return {
        Named(each["kind"], each["metadata"]["name"], each["metadata"].get("labels", {}).get(COMPONENT, ""))
        for each in objects
    }


def names_in(text: str) -> set[Named]:
    """Return the names of the objects in a file of an export."""
    return {Named(*found) for found in _HEAD.findall(text)}


def advice_on_leftovers(made: Manifests, before: set[Named], now: set[Named]) -> Iterator[str]:
    """Yield the kubectl commands that delete removed objects: a line for each StatefulSet, and one for the rest."""
    kubectl = " ".join(Kubectl(made.options.namespace).words)
    kept = {(each.kind, each.name) for each in now}
    gone = sorted(each for each in before if (each.kind, each.name) not in kept)
    sets = [each.component for each in gone if each.kind == "StatefulSet"]
    for component in sets:
        chosen = f"{INSTANCE}={made.name()},{COMPONENT}={component}"
        yield f"5-{component}.yaml is removed; end its pods with: {kubectl} delete statefulset,service,pdb -l {chosen}"
    if others := [each for each in gone if each.component not in sets or each.kind in ("ConfigMap", "Secret")]:
        has_budget = any(each.kind == "PodDisruptionBudget" for each in others)
        why = ", and a pod with two disruption budgets cannot be drained" if has_budget else ""
        names = " ".join(f"{each.kind.lower()}/{each.name}" for each in others)
        yield (
            f"some Kubernetes objects of the previous export are no longer needed{why}; delete the old objects after "
            f"the apply: {kubectl} delete {names}"
        )
