"""The outcomes of `Client.erase`."""

from __future__ import annotations

import msgspec

from zactor.errors import Failure

__wire__ = "zactor"


class Erasure(msgspec.Struct, frozen=True):
    """The result of `Client.erase` and of `Client.purge_former_values`."""

    erased: tuple[str, ...]
    """The addresses of the entities that had stored data, and are now erased."""

    elsewhere: tuple[str, ...] = ()
    """The places that a purge does not clean, such as older backups. They may still have the entities' data."""

    remaining: tuple[str, ...] = ()
    """After `PurgeIncomplete`, this lists where the nodes may still store the erased data.

    Each item is a sentence that describes a place.
    """


class PurgeIncomplete(Failure):
    """A purge, which removes erased or overwritten data from the disks, has not yet finished on every disk.

    For example, a replica may be unreachable. The error text names the places that may still have the data. Each
    replica finishes the purge by itself as soon as it can. Repeat the call to check that all have finished.
    """

    erasure: Erasure = Erasure(())
    """The entities that were erased, and the places that may still have their data."""
