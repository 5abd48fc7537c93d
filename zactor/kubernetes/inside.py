"""The inside of a pod: what its manifest gives it, and the card by which its hand introduces itself."""

from __future__ import annotations

import hashlib
import os
import shutil
import tempfile
from pathlib import Path

import msgspec

from zactor.errors import UserError
from zactor.kernel.wire import PROTOCOLS
from zactor.kubernetes.layout import in_pods
from zactor.launchers.desk import PROTOCOL
from zactor.topology.model import Topology
from zactor.topology.read import load
from zactor.version import VERSION

FILE, CODE, KEYS = "topology/topology.yaml", "code", "keys"
"""The places of the ConfigMaps and the Secret, below one folder."""


class Keys(msgspec.Struct, frozen=True):
    """The Secret of a topology: its CURVE key, the token for its metrics, and the id of its one run."""

    key: str
    token: str
    run: str

    @property
    def hello(self) -> str:
        """The key that processes show in their greetings. Every launcher computes the same one."""
        return hashlib.blake2b(self.key.encode(), digest_size=16).hexdigest()


class Speaks(msgspec.Struct, frozen=True):
    """A version of zactor with its protocols: of launcher and hand, and the oldest and newest between processes."""

    zactor: str = VERSION
    hand: int = PROTOCOL
    link: tuple[int, int] = PROTOCOLS

    def misfit(self, running: Speaks) -> str:
        """Return why this version cannot join a running one, or ""."""
        if self.hand == running.hand and max(self.link[0], running.link[0]) <= min(self.link[1], running.link[1]):
            return ""
        return (
            f"zactor {self.zactor} cannot talk to zactor {running.zactor}, which runs: go back, or by way of a version "
            "between them, or delete the manifests and apply them again (volumes stay)"
        )


class Card(msgspec.Struct, frozen=True):
    """The introduction of a hand. Of two pods with one name, the one that began later counts."""

    pod: str
    process: str
    began_ns: int
    runs: bool
    speaks: Speaks


class Inside(msgspec.Struct, frozen=True):
    """All that a pod is given. `launcher` is the name or address of the launcher's Service."""

    pod: str
    address: str
    launcher: str
    folder: Path
    keys: Keys
    topology: Topology

    @property
    def cluster(self) -> str:
        """The id in the state folders. Volumes stay usable when the Secret is lost."""
        return hashlib.blake2b(self.topology.name.encode(), digest_size=8).hexdigest()


def inside(file: Path) -> Inside:
    """Read the environment, the topology's file and what is mounted beside it. Raises `UserError` and OSError."""
    names = [f"ZACTOR_{name}" for name in ("POD", "ADDRESS", "LAUNCHER", "DIR", "NAMESPACE", "ZONE")]
    if missing := [name for name in names if name not in os.environ]:
        raise UserError(f"{missing[0]} is not set: this is for the pods that `zactor export kubernetes` describes")
    pod, address, launcher, folder, namespace, zone = (os.environ[name] for name in names)
    mounts = file.parents[1]
    keys = Keys(*((mounts / KEYS / name).read_text().strip() for name in Keys.__struct_fields__))
    # Kubernetes changes mounted files under a running pod. With a copy, new code comes only with a new pod.
    copy = Path(tempfile.gettempdir(), "topology")
    if not (copy / file.name).exists():
        copy.mkdir(exist_ok=True)
        if (mounts / CODE).is_dir():
            shutil.copytree(mounts / CODE, copy, ignore=shutil.ignore_patterns("..*"), dirs_exist_ok=True)
        shutil.copyfile(file, copy / file.name)
    topology = in_pods(load(copy / file.name), namespace, zone)
    return Inside(pod, address, launcher, Path(folder, topology.name), keys, topology)
