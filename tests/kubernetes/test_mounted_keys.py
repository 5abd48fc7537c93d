"""A gateway reads its keys from a Secret that a manifest of the user mounts: the file is root's, and has a group."""

from __future__ import annotations

import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from nodes.files.s3.access import read_keys
from zactor.errors import UserError


@pytest.mark.parametrize(
    ("mode", "is_read_only", "says"),
    [
        (0o440, True, ""),
        (0o440, False, "chmod 600"),
        (0o444, True, "defaultMode: 0400"),
        (0o460, True, "defaultMode: 0400"),
    ],
)
def test_the_group_may_read_the_keys_only_on_a_mount_that_is_read_only(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, mode: int, is_read_only: bool, says: str
) -> None:
    file = tmp_path / "keys.yaml"
    file.write_text("app: {secret: open-sesame}")
    file.chmod(mode)
    monkeypatch.setattr(os, "statvfs", lambda _path: SimpleNamespace(f_flag=os.ST_RDONLY * is_read_only))

    if says:
        with pytest.raises(UserError, match=says):
            read_keys(file)
    else:
        assert list(read_keys(file)) == ["app"]


@pytest.mark.skipif(os.geteuid() != 0, reason="the file must belong to root")
def test_another_user_reads_the_keys_of_root_by_their_group(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = tmp_path / "keys.yaml"
    file.write_text("app: {secret: open-sesame}")
    file.chmod(0o440)
    monkeypatch.setattr(os, "geteuid", lambda: 65532)

    assert list(read_keys(file)) == ["app"]
