"""The inside of a pod: what its manifest gives it, and the card by which its agent introduces itself."""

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
from zactor.version import VERSION

NAME, FOLDER, RELEASED = "topology.yaml", "folder", "released"
"""The keys of the topology's ConfigMap: its file, the place of its folder among the code, and the stamps of
`--adopt-state` and `--discard-state`. The last two may be missing."""

FILE, CODE, KEYS, SECRETS = f"topology/{NAME}", "code", "keys", "secrets"
"""The places of the ConfigMaps and the Secrets, below one folder."""

TOKENS = ".tokens.json"
"""The file with the hashes and rights of tokens, in the Secret with files. Only the launcher's pod has it."""

_WITHIN = ".within"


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
    """A version of zactor with its protocols: of launcher and agent, and the oldest and newest between processes."""

    zactor: str = VERSION
    hand: int = PROTOCOL
    link: tuple[int, int] = PROTOCOLS

    def misfit(self, running: Speaks) -> str:
        """Return why this version cannot join a running one, or ""."""
        if self.hand == running.hand and max(self.link[0], running.link[0]) <= min(self.link[1], running.link[1]):
            return ""
        return (
            f"zactor {self.zactor} cannot talk to zactor {running.zactor}, which runs: go back, or first to a version "
            "between them, or delete the manifests and apply them again (volumes stay)"
        )


class Card(msgspec.Struct, frozen=True):
    """The introduction of an agent. Of two pods with one name, the one that began later counts."""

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
    released: dict[str, int] = {}
    tokens: dict[str, Rights] = {}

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
    root, within = Path(tempfile.gettempdir(), "topology"), file.with_name(FOLDER)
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
    """Copy a file or a folder for this user alone. Names that begin with two dots are Kubernetes' own."""
    if mounted.is_dir():
        for each in mounted.iterdir():
            if not each.name.startswith(".."):
                _copy(each, copy / each.name)
    elif mounted.exists():
        copy.parent.mkdir(parents=True, exist_ok=True)
        write_whole(copy, mounted.read_bytes(), durable=False, mode=0o700 if mounted.stat().st_mode & 0o100 else 0o600)
