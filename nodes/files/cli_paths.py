"""The paths in the arguments of `zactor fs`: what a slash at the end means, and where several sources go."""

from __future__ import annotations

from .clients.client import FilesClient
from .clients.plans import StoredSide, TransferPair
from .messages import IsAFolder, Loop, NotAFolder, NotFound
from .operations import Stat
from .paths import join


class Destination:
    """Where sources go: each into a folder that is there, or the only one under a name of its own."""

    def __init__(self, path: str, *, is_folder: bool, is_for_folders: bool) -> None:
        self._path = path
        self._is_folder = is_folder
        self._is_for_folders = is_for_folders  # nothing is there, and only a folder can get that name

    @classmethod
    async def of(cls, files: FilesClient, path: str, sources: int) -> Destination:
        """Check the target. Raises `NotAFolder` if it is none, and several sources or a slash at its end need one."""
        plain = plain_path(path)
        ends_so = path.endswith("/")
        is_there, is_folder = True, False
        try:
            is_folder = (await files.stat(plain)).kind == "folder"
        except (NotAFolder, Loop):
            await files.stat(plain, follow=False)  # raises again, unless it is a link that leads nowhere
        except NotFound:
            is_there = False
            # Checked before anything is sent: a file that is there has a folder.
            await _check_folder(files, plain.rpartition("/")[0] or "/")
        if not is_folder and (sources > 1 or (is_there and ends_so)):
            need = f"; several sources need one to go into: zactor fs mkdir {plain}" if sources > 1 else ""
            raise NotAFolder(f"{plain} is no folder{need}")
        return cls(plain, is_folder=is_folder, is_for_folders=ends_so and not is_there)

    def of_path(self, source: str, *, is_folder: bool) -> str:
        """Where a file or folder there goes. Raises `NotFound` when a file should go into a folder that is missing."""
        return self._place(plain_path(source).rpartition("/")[2], is_folder=is_folder)

    def of_local(self, source: str, *, is_folder: bool) -> str:
        """Where a file or folder here goes. `FOLDER/.` is what is in it, as for cp(1)."""
        if source == "-" and self._is_folder:
            raise IsAFolder(f"{self._path} is a folder; standard input needs a name in it: {join(self._path, 'NAME')}")
        name = source.rstrip("/").rpartition("/")[2]
        return self._place("" if name in (".", "..") else name, is_folder=is_folder)

    def pair(self, source: str, target: str) -> TransferPair:
        """The pair of a copy to one of these targets. A link to a file is followed, and one to a folder is copied."""
        return TransferPair(source, target, follows="files", is_named=target == self._path)

    def _place(self, name: str, *, is_folder: bool) -> str:
        if self._is_for_folders and not is_folder:
            raise NotFound(f"there is no folder {self._path}; make it with: zactor fs mkdir {self._path}")
        return join(self._path, name) if self._is_folder and name else self._path


async def _check_folder(files: FilesClient, path: str) -> None:
    try:
        await files.stat(path)
    except NotFound as refusal:
        raise NotFound(f"there is no folder {path}; make it with: zactor fs mkdir -p {path}") from refusal


def plain_path(path: str) -> str:
    """Remove the slash at the end of a path, which says that a folder is meant."""
    return path.rstrip("/") or path[:1]


async def path_there(files: FilesClient, path: str) -> str:
    """The path to use for an argument. A slash at its end means a folder, also one to which a link leads.

    Raises `NotAFolder`.
    """
    plain = plain_path(path)
    if path == plain:
        return plain
    if (await files.stat(plain)).kind != "folder":
        raise NotAFolder(f"{plain} is no folder")
    is_link = (await files.stat(plain, follow=False)).kind == "link"
    return await StoredSide(files).place(plain, True) if is_link else plain


async def stat_itself(files: FilesClient, path: str) -> Stat:
    """Stat a name to rename or remove, without following a link. Raises `NotAFolder` for `LINK/` and `FILE/`."""
    found = await files.stat(plain_path(path), follow=False)
    if path.endswith("/") and found.kind != "folder":
        raise NotAFolder(f"{plain_path(path)} is no folder")
    return found
