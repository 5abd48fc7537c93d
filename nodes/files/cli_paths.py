"""The paths in the arguments of `zactor fs`: the meaning of a slash at the end, and the target of each source."""

from __future__ import annotations

from .clients.client import FilesClient
from .clients.plans import StoredSide, TransferPair, plain_path
from .messages import IsAFolder, Loop, NotAFolder, NotFound
from .operations import Stat
from .paths import join


class Destination:
    """The last argument of `put`, `cp` or `mv`: an existing folder for all sources, or the new name of a single one."""

    def __init__(self, path: str, *, is_folder: bool, is_for_folders: bool) -> None:
        self._path = path
        self._is_folder = is_folder
        self._is_for_folders = is_for_folders  # the path is free and ends with a slash, so only a folder may get it

    @classmethod
    async def of(cls, files: FilesClient, path: str, sources: int) -> Destination:
        """Look up the target of a command that has this many sources.

        Raises `NotAFolder` if several sources, or a slash at the end, need a folder, and the path is something else.
        Raises `NotFound` if the folder above the path is missing.
        """
        plain = plain_path(path)
        has_slash = path.endswith("/")
        exists = True
        is_folder = False
        try:
            is_folder = (await files.stat(plain)).kind == "folder"
        except (NotAFolder, Loop):
            await files.stat(plain, follow=False)  # raises again, unless the path is a link that leads nowhere
        except NotFound:
            exists = False
            # Only the commit would notice a missing folder, after all bytes were sent.
            await _check_folder(files, plain.rpartition("/")[0] or "/")
        if not is_folder and (sources > 1 or (exists and has_slash)):
            need = f"; several sources need a folder as their target: zactor fs mkdir {plain}" if sources > 1 else ""
            raise NotAFolder(f"{plain} is not a folder{need}")
        return cls(plain, is_folder=is_folder, is_for_folders=has_slash and not exists)

    def of_path(self, source: str, *, is_folder: bool) -> str:
        """Return the path to which a source in the file system is copied or moved.

        Raises `NotFound` if a file would go into a missing folder.
        """
        return self._target(plain_path(source).rpartition("/")[2], is_folder=is_folder)

    def of_local(self, source: str, *, is_folder: bool) -> str:
        """Return the path at which a local source is stored.

        As in cp(1), `FOLDER/.` means the content of the folder.
        """
        if source == "-" and self._is_folder:
            raise IsAFolder(
                f"{self._path} is a folder; to store standard input, give the path of a file, such as "
                f"{join(self._path, 'NAME')}"
            )
        name = source.rstrip("/").rpartition("/")[2]
        return self._target("" if name in (".", "..") else name, is_folder=is_folder)

    def pair(self, source: str, target: str) -> TransferPair:
        """Return a source and its target for the planner. A link to a file is followed, and other links are copied."""
        return TransferPair(source, target, follows="files", is_named=target == self._path)

    def _target(self, name: str, *, is_folder: bool) -> str:
        if self._is_for_folders and not is_folder:
            raise NotFound(f"there is no folder {self._path}; make it with: zactor fs mkdir {self._path}")
        return join(self._path, name) if self._is_folder and name else self._path


async def _check_folder(files: FilesClient, path: str) -> None:
    try:
        await files.stat(path)
    except NotFound as refusal:
        raise NotFound(f"there is no folder {path}; make it with: zactor fs mkdir -p {path}") from refusal


async def path_there(files: FilesClient, path: str) -> str:
    """Return a path argument without its final slashes. A path without a final slash is returned unchecked.

    With a slash the path must be a folder, or a link to a folder, which is resolved. Otherwise raises `NotAFolder`.
    """
    plain = plain_path(path)
    if path == plain:
        return plain
    if (await files.stat(plain)).kind != "folder":
        raise NotAFolder(f"{plain} is not a folder")
    is_link = (await files.stat(plain, follow=False)).kind == "link"
    return await StoredSide(files).place(plain, True) if is_link else plain


async def stat_itself(files: FilesClient, path: str) -> Stat:
    """Return the `Stat` of a name to rename or remove, without following a link.

    Raises `NotAFolder` if the path ends with a slash, but is a file or a link.
    """
    found = await files.stat(plain_path(path), follow=False)
    if path.endswith("/") and found.kind != "folder":
        raise NotAFolder(f"{plain_path(path)} is not a folder")
    return found
