"""fsspec's file system for SFTP, made fit for a save, which has all secrets of a topology.

fsspec accepts any key of a server, and makes files that others may read. Here a server must have a key that
`known_hosts` names for it, as for ssh (sshd(8), "SSH_KNOWN_HOSTS FILE FORMAT"), and new files and folders are private.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import fsspec
import paramiko
from fsspec.implementations.sftp import SFTPFileSystem
from paramiko.hostkeys import HostKeyEntry, InvalidHostKey

from zactor.errors import Refused

KNOWN_HOSTS = ("~/.ssh/known_hosts", "/etc/ssh/ssh_known_hosts")

SSH_PORT = 22


def register(warn: Callable[[str], None]) -> None:
    """Have fsspec use `CheckedSftp` in this process, with this function for its warnings."""
    CheckedSftp.warn = staticmethod(warn)
    for protocol in CheckedSftp.protocol:
        fsspec.register_implementation(protocol, CheckedSftp, clobber=True)


class CheckedSftp(SFTPFileSystem):  # type: ignore[misc]
    """Refuses a server whose key is unknown or has changed, and writes private files."""

    cachable = False
    warn: Callable[[str], None]

    def _connect(self) -> None:
        port = int(self.ssh_kwargs.get("port") or SSH_PORT)
        name = self.host if port == SSH_PORT else f"[{self.host}]:{port}"
        known = list(_keys_of(name.lower()))
        try:
            self._connect_to(name, known[:1])
        except paramiko.BadHostKeyException as problem:  # paramiko compares one key, and a server may have several
            if problem.key not in known:
                raise Refused(
                    f"the host key of {name} is not the one in known_hosts, so the server may be an impostor, and "
                    f"nothing was sent. The server presented the key {problem.key.fingerprint}. If that key is "
                    f"correct, remove the old one: ssh-keygen -R '{name}'"
                ) from None
            self._connect_to(name, [problem.key])
        self.ftp = self.client.open_sftp()

    def _connect_to(self, name: str, keys: list[Any]) -> None:
        self.client = paramiko.SSHClient()
        for key in keys:
            self.client.get_host_keys().add(name, key.get_name(), key)
        self.client.set_missing_host_key_policy(_RefuseUnknown())
        try:
            self.client.connect(self.host, **self.ssh_kwargs)
        except BaseException:
            self.client.close()
            raise

    def makedirs(self, path: str, exist_ok: bool = False, mode: int = 0o700) -> None:
        super().makedirs(path, exist_ok, mode)

    def _open(self, path: str, mode: str = "rb", block_size: int | None = None, **options: Any) -> Any:
        if mode == "rb":
            return super()._open(path, mode, block_size, **options)
        file = self.ftp.open(path, "wx", bufsize=block_size or -1)
        try:
            file.chmod(0o600)
        except OSError as problem:  # a server in front of an object store has no modes
            self.warn(f"the server cannot make {path} private, so check who may read it: {problem}")
        return file


class _RefuseUnknown(paramiko.MissingHostKeyPolicy):  # type: ignore[misc]
    """paramiko asks this before it sends a password."""

    def missing_host_key(self, _client: object, name: str, key: Any) -> None:
        raise Refused(
            f"known_hosts has no host key of {name}, so the server may be an impostor, and nothing was sent. The "
            f"server presented the key {key.fingerprint}. If that key is correct, connect once with ssh to add it"
        )


def _keys_of(name: str) -> Iterator[Any]:
    """Yield the keys that `known_hosts` has for a server. paramiko's own reader knows no patterns, and no markers."""
    for file in KNOWN_HOSTS:
        with suppress(FileNotFoundError, NotADirectoryError):
            for line in Path(file).expanduser().read_text(errors="replace").splitlines():
                with suppress(InvalidHostKey, paramiko.SSHException, ValueError):  # ssh skips such a line, too
                    entry = (
                        None if line.lstrip().startswith(("#", "@")) else HostKeyEntry.from_line(" ".join(line.split()))
                    )
                    if entry is not None and _is_for(name, entry.hostnames):
                        yield entry.key


def _is_for(name: str, patterns: list[str]) -> bool:
    """Return whether a line's patterns name a server: hashed, or with `*` and `?`, and none of those with `!`."""

    def matches(pattern: str) -> bool:
        if pattern.startswith("|1|"):
            return bool(paramiko.HostKeys.hash_host(name, pattern) == pattern)
        return re.fullmatch(re.escape(pattern.lower()).replace(r"\*", ".*").replace(r"\?", "."), name) is not None

    is_excepted = any(matches(each[1:]) for each in patterns if each.startswith("!"))
    return any(map(matches, patterns)) and not is_excepted
