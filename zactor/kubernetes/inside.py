"""Reads what a pod's manifest gives the pod, and defines the card by which the pod's agent introduces itself."""

from __future__ import annotations

import hashlib
import os
import tempfile
from pathlib import Path

import msgspec

from zactor.errors import UserError
from zactor.kernel.connections.rights import Rights
from zactor.kernel.formats.wire import PROTOCOLS
from zactor.kubernetes.layout import in_pods
from zactor.launchers.remote.protocol import PROTOCOL
from zactor.storage.atomic import write_whole
from zactor.topology.loading import GivenTopology
from zactor.topology.model import Topology
from zactor.version import VERSION, is_too_old, too_old_text

# The keys of the topology's ConfigMap.
NAME = "topology.yaml"
FOLDER = "folder"  # optional: the place of the topology's folder among the code
RELEASED = "released"  # optional: the stamps of `--adopt-state` and `--discard-state`

# The mount points of the ConfigMaps and the Secrets, below one folder.
FILE = f"topology/{NAME}"
CODE = "code"
KEYS = "keys"
SECRETS = "secrets"

TOKENS = ".tokens.json"
"""The file with the hashes and rights of tokens, in the Secret with files. Only the launcher's pod gets this file."""

_WITHIN = ".within"


class Keys(msgspec.Struct, frozen=True):
    """The Secret of a topology: its CURVE key, the token for its metrics, and the id of its one run."""

    key: str
    token: str
    run: str

    @property
    def hello(self) -> str:
        """The key that processes show in their greetings. Every launcher computes the same key."""
        return hashlib.blake2b(self.key.encode(), digest_size=16).hexdigest()


class Speaks(msgspec.Struct, frozen=True):
    """A version of zactor with its protocols: `hand` to agents, and the oldest and newest `link` between processes."""

    zactor: str = VERSION
    hand: int = PROTOCOL
    link: tuple[int, int] = PROTOCOLS

    def misfit(self, running: Speaks) -> str:
        """Return why this version cannot join a running version, or ""."""
        for each in (self, running):
            if is_too_old(each.zactor):
                return too_old_text("a pod", each.zactor, "delete the manifests (volumes stay)")
        if self.hand == running.hand and max(self.link[0], running.link[0]) <= min(self.link[1], running.link[1]):
            return ""
        return (
            f"zactor {self.zactor} cannot talk to zactor {running.zactor}, which is running: roll back, or first "
            "upgrade to a version between them, or delete the manifests and apply them again (volumes stay)"
        )


class Card(msgspec.Struct, frozen=True):
    """An agent's introduction to the launcher. Of two pods with the same name, the pod that began later counts."""

    pod: str
    process: str
    began_ns: int
    runs: bool
    speaks: Speaks


class Inside(msgspec.Struct, frozen=True):
    """The environment and the mounted files of a pod. `launcher` is the name or address of the launcher's Service."""

    pod: str
    address: str
    launcher: str
    folder: Path
    keys: Keys
    topology: Topology
    released: dict[str, int] = {}
    tokens: dict[str, Rights] = {}

    @property
    def cluster(self) -> str:
        """The topology's id in state folders. The id comes from the name, so volumes stay usable without the Secret."""
        return hashlib.blake2b(self.topology.name.encode(), digest_size=8).hexdigest()


def inside(file: Path) -> Inside:
    """Return this pod's settings from its environment and its mounted files. Raises `UserError` and `OSError`.

    The first call copies the mounted topology, code and secrets into a temporary folder, from which they are loaded.
    """
    names = [f"ZACTOR_{name}" for name in ("POD", "ADDRESS", "LAUNCHER", "DIR", "NAMESPACE", "ZONE")]
    if missing := [name for name in names if name not in os.environ]:
        raise UserError(
            f"{missing[0]} is not set: this program runs only in the pods that `zactor export kubernetes` describes"
        )
    pod, address, launcher, folder, namespace, zone = (os.environ[name] for name in names)
    mounts = file.parents[1]
    keys = Keys(*((mounts / KEYS / name).read_text().strip() for name in Keys.__struct_fields__))
    # Kubernetes changes mounted files under a running pod. With a copy, new code comes only with a new pod.
    root = Path(tempfile.gettempdir(), "topology")
    within = file.with_name(FOLDER)
    if not root.exists():
        part = Path(tempfile.mkdtemp())
        for mount in (CODE, SECRETS):
            _copy(mounts / mount, part)
        (part / _WITHIN).write_bytes(within.read_bytes() if within.exists() else b".")
        _copy(file, part / os.fsdecode((part / _WITHIN).read_bytes()) / file.name)
        part.rename(root)
    copy = root / os.fsdecode((root / _WITHIN).read_bytes()) / file.name
    topology = in_pods(GivenTopology.of(copy).load(), namespace, zone)
    stamps = file.with_name(RELEASED)
    released = msgspec.json.decode(stamps.read_bytes(), type=dict[str, int]) if stamps.exists() else {}
    hashes = root / TOKENS
    tokens = msgspec.json.decode(hashes.read_bytes(), type=dict[str, Rights]) if hashes.exists() else {}
    return Inside(pod, address, launcher, Path(folder, topology.name), keys, topology, released, tokens)


def _copy(mounted: Path, copy: Path) -> None:
    """Copy a file or a folder, readable only by this user. Names that begin with two dots belong to Kubernetes."""
    if mounted.is_dir():
        for each in mounted.iterdir():
            if not each.name.startswith(".."):
                _copy(each, copy / each.name)
    elif mounted.exists():
        copy.parent.mkdir(parents=True, exist_ok=True)
        write_whole(copy, mounted.read_bytes(), durable=False, mode=0o700 if mounted.stat().st_mode & 0o100 else 0o600)
