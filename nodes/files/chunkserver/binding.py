"""Binds a file server's folder to one file system and one server, and refuses leaders that must not delete chunks.

A file server deletes whatever its metadata server calls garbage. A metadata server that does not know the chunks would
call all of them garbage. That can happen in four ways, and the server refuses each:

    another file system    the folder stores the volume of the first survey, before the first chunk
    a swapped folder       the folder also stores the name of its server
    a deposed leader       the folder stores the highest fence, and lower fences are refused (`metaserver/actor.py`)
    an older log           a new leader's fence must be above the index of every earlier survey since the server's start
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

import msgspec

from zactor.errors import Corrupt
from zactor.message import UNDECODABLE, decoder, encode
from zactor.storage.journal import record, scan

from ..messages import DropChunks, SetAside, Superseded, Survey, WrongVolume

if TYPE_CHECKING:
    from zactor.actor import Actor

VOLUME_FILES = ("volume", "volume.again")
"""The two files that each store the `Binding`, so that the loss of a single block does not make all chunks useless."""

BINDING_SIZE = 512
"""The fixed size of those files, so that they can be overwritten on a full disk."""


class Binding(msgspec.Struct, frozen=True, array_like=True):
    """The stored identity of a file server's folder. A folder that has had no survey has the volume 0."""

    volume: int  # the file system whose chunks the folder has
    store: int  # a random number by which the namespace recognises this folder
    server: str  # the name of the file server that owns the folder
    fence: int = 0  # the lowest fence that the server still accepts


_decode_binding = decoder(Binding)


class BindingGuard:
    """Stores which file system and leader a file server's folder belongs to, and refuses requests of others."""

    def __init__(self, actor: Actor) -> None:
        self._actor = actor
        self._name = actor.ref.name
        self.binding = Binding(0, 0, "")
        self.is_saved = False  # the disk has the present `binding`
        self.is_swapped = False  # the folder belongs to another server
        self.refusal = f"{self._name} has had no survey from its metadata server yet"  # "" while the server may work
        self.survey_refusal = ""  # why the last survey was refused with `WrongVolume`
        self._leader_since_ns = 0  # of the last accepted survey; a new value means a new leader
        self._known_index = 0  # the highest index of the log in any accepted survey

    # --- the files
    async def open(self, chunk_count: int) -> None:
        """Read the folder's stored identity at the server's start, and write both of its files again.

        The folder of another server puts this server out of service. Raises `Corrupt` for chunks without an identity.
        """
        self.binding = await self._read(chunk_count)
        self.is_swapped = self.binding.server not in ("", self._name)
        if self.is_swapped:
            self.refusal = (
                f"the disk of {self._name} is that of {self.binding.server}: "
                "its state folder was swapped or copied; put each back to where it was"
            )
            self._actor.log.error("wrong_store", server=self.binding.server)
        elif self.binding.volume:
            await self.save()  # the last write may not have been synced, or one of the files may be damaged

    async def _read(self, chunk_count: int) -> Binding:
        for file in VOLUME_FILES:
            with suppress(IndexError, *UNDECODABLE):
                found: Binding = _decode_binding(scan(await self._actor.disk.read(file)).records[0])
                return found
        if chunk_count:
            raise Corrupt(
                f"the file server {self._name} cannot start: its files {' and '.join(VOLUME_FILES)} are lost or "
                f"damaged. These two files in its state folder record which file system its {chunk_count} chunks "
                "belong to. Restore one of the two from a backup. Without a backup, move the state folder to a "
                "safe place. The server then starts empty, and copies back the chunks that other file servers "
                "also have"
            )
        return Binding(0, 0, "")

    async def save(self) -> None:
        """Write the folder's identity durably, in two files.

        After the first save the server accepts chunks. Raises `DiskFull`.
        """
        disk = self._actor.disk
        binding = self.binding
        for file in VOLUME_FILES:
            await disk.write(file, 0, record(encode(binding)).ljust(BINDING_SIZE, b"\0"))
        await disk.synced()
        await disk.sync_folder()
        self.refusal = ""
        self.is_saved = self.binding == binding  # another survey may have changed the binding meanwhile

    def change(self, **fields: int) -> None:
        """Change fields of the folder's identity, such as the fence.

        The change acts at once, and the caller must `save` before answering.
        """
        self.binding = msgspec.structs.replace(self.binding, **fields)
        self.is_saved = False

    # --- checks
    def check_bound(self) -> None:
        """Raise `WrongVolume` unless the folder is this server's own, and durably belongs to a file system."""
        if self.refusal:
            raise WrongVolume(self.refusal)

    def check_volume(self, volume: int) -> None:
        """Raise `WrongVolume` unless the folder is this server's own, and belongs to the file system `volume`."""
        if self.is_swapped:
            raise WrongVolume(self.refusal)
        if volume != self.binding.volume:
            raise WrongVolume(
                f"the file server {self._name} and its metadata server belong to different file systems: the file "
                f"server's data has the volume id {self.binding.volume:016x}, but the metadata server expects "
                f"{volume:016x}. Restore the metadata server's original state, or give the file server an empty "
                "folder"
            )

    def check_fence(self, message: Survey | DropChunks | SetAside) -> None:
        """Raise `WrongVolume` for a request of another file system, and `Superseded` for that of a deposed leader."""
        self.check_volume(message.volume)
        if message.fence < self.binding.fence:
            raise Superseded(
                f"the file server {self._name} refused a request from an outdated metadata server. That metadata "
                "server is no longer the leader, or its state is out of date"
            )

    async def accept_leader(self, message: Survey) -> None:
        """Accept the sender of a survey as the leader, and take over the fence. The first survey binds the folder.

        Raises `WrongVolume`, and `Superseded` for a deposed leader or a leader whose log is an older copy.
        """
        if not self.binding.volume:
            store = self._actor.rng.getrandbits(62) + 1
            self.binding = Binding(message.volume, store, self._name)
            self._actor.log.info("volume_adopted", volume=f"{message.volume:016x}")
        try:
            self.check_volume(message.volume)
        except WrongVolume as error:
            self.survey_refusal = str(error)
            raise
        self.survey_refusal = ""
        is_new_leader = message.since_ns not in (0, self._leader_since_ns)
        if is_new_leader and self.binding.fence <= message.fence <= self._known_index:
            # In a complete log, the `Lead` follows all entries that earlier leaders have applied. This log is older,
            # and its leader would call the chunks of all later files garbage. The raised fence refuses that leader.
            self._actor.log.error("metadata_went_back", index=message.fence, known=self._known_index)
            self.change(fence=self._known_index + 1)
            await self.save()
        self.check_fence(message)
        self._leader_since_ns = message.since_ns
        self._known_index = max(self._known_index, message.index)
        if message.fence > self.binding.fence:
            self.change(fence=message.fence)
