"""Access to an S3 gateway: the access keys of clients, and the pages of allowed origins (CORS, Fetch standard)."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Literal

import msgspec
from ruamel.yaml import YAML
from ruamel.yaml.error import YAMLError

from zactor.errors import UserError
from zactor.servers.http.access import AllowedOrigins
from zactor.servers.http.access import WatchedFiles as WatchedFiles
from zactor.servers.http.access import read_certificate as read_certificate
from zactor.values.texts.text import read_text

from .errors import S3Error

Right = Literal["read", "write", "list"]

CORS_METHODS = ("GET", "HEAD", "PUT", "POST", "DELETE")

PREFLIGHT_KEEP_S = 600
"""Seconds for which a browser may cache the answer to a preflight."""


class AccessKey(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The secret and the rights of one client.

    The rights in `may` apply within `below`: a bucket, a folder such as `logs/2026`, or "" for all buckets.
    """

    secret: Annotated[str, msgspec.Meta(min_length=8)]
    may: tuple[Right, ...] = ("read", "write", "list")
    below: str = ""

    def sees(self, bucket: str) -> bool:
        """Return whether the key's rights apply to any part of a bucket."""
        return self.below.strip("/").partition("/")[0] in ("", bucket)

    def check(self, right: Right, bucket: str, key: str) -> None:
        """Raise `AccessDenied` unless this access key has a right for the object `key`, or for the key prefix `key`."""
        below = self.below.strip("/")
        if right not in self.may or (below and not f"{bucket}/{key}".startswith(f"{below}/")):
            raise S3Error("AccessDenied", f"this access key may not {right} {bucket}/{key}")


ANYBODY = AccessKey("")
"""The rights of every client at a gateway without keys."""


def read_keys(path: Path) -> dict[str, AccessKey]:
    """Read a file of access keys, and return them by name.

    Raises `UserError`, whose text has no secret, if the file is malformed or other users can open it.
    """
    text = read_text(path)
    status = path.stat()
    # A Secret of Kubernetes belongs to root, and the user of a pod reads it by its group. So the group may read.
    belongs_to_root = status.st_uid == 0 and os.geteuid() != 0
    is_mounted_secret = belongs_to_root or os.statvfs(path).f_flag & os.ST_RDONLY
    if status.st_mode & (0o037 if is_mounted_secret else 0o077):
        hint = f"chmod 600 {path}" + (
            ". If the file is a Kubernetes Secret, mount it with defaultMode: 0400" if is_mounted_secret else ""
        )
        raise UserError(f"{path} contains secrets, but other users can access it; run {hint}")
    return keys_of(text, str(path))


def keys_of(text: str, where: str) -> dict[str, AccessKey]:
    """Parse access keys from YAML text. Raises `UserError`, whose text begins with `where` and has no secret."""
    form = "expected lines such as NAME: {secret: SECRET, may: [read, list], below: BUCKET/FOLDER}"
    try:
        names = msgspec.convert(YAML(typ="base").load(text) or {}, dict[str, dict[str, object]])
        if any(entry.keys() - set(AccessKey.__struct_fields__) for entry in names.values()):
            # Do not name the field: its name may be part of a secret.
            raise UserError(f"{where}: an access key has an unknown field; {form}")
        return msgspec.convert(names, dict[Annotated[str, msgspec.Meta(pattern=r"^[A-Za-z0-9_.@-]+$")], AccessKey])
    except YAMLError as problem:
        line = getattr(getattr(problem, "problem_mark", None), "line", 0) + 1
        raise UserError(f"{where}:{line}: this is not valid YAML, or the same name appears twice; {form}") from None
    except msgspec.ValidationError as problem:
        raise UserError(f"{where}: {problem}; {form}") from None


class Origins(AllowedOrigins):
    """The origins whose web pages may use the gateway, and the CORS headers for their requests."""

    def headers(self, asked: Mapping[str, str]) -> dict[str, str]:
        """Return the CORS headers for any answer. `Vary` keeps a cache from giving one origin's answer to another."""
        if not self:
            return {}
        if "origin" not in asked or not self.allows(asked["origin"]):
            return {"vary": "Origin"}
        return {"vary": "Origin", "access-control-allow-origin": asked["origin"]}

    def preflight(self, asked: Mapping[str, str]) -> dict[str, str]:
        """Return the further headers for the answer to a browser's OPTIONS request. Raises `S3Error` to refuse it."""
        if "origin" not in asked or "access-control-request-method" not in asked:
            raise S3Error("BadRequest", "an OPTIONS request needs the headers Origin and Access-Control-Request-Method")
        origin = asked["origin"]
        method = asked["access-control-request-method"]
        if not self.allows(origin):
            text = f"CORS is not enabled for {origin}: add it to the setting `origins` of the gateway"
            raise S3Error("AccessForbidden", text, Method=method)
        if method not in CORS_METHODS:
            raise S3Error(
                "AccessForbidden",
                f"this method is not allowed: CORS is enabled only for {', '.join(CORS_METHODS)}",
                Method=method,
            )
        found = {
            "vary": "Origin, Access-Control-Request-Headers, Access-Control-Request-Method",
            "access-control-allow-methods": ", ".join(CORS_METHODS),
            "access-control-max-age": str(PREFLIGHT_KEEP_S),
        }
        if "access-control-request-headers" in asked:
            found["access-control-allow-headers"] = asked["access-control-request-headers"]
        if "access-control-request-private-network" in asked:
            found["access-control-allow-private-network"] = "true"
        return found
