"""The messages by which erased entities leave the disks. `zactor/clients/erasing.py` shows their order in a purge."""

from __future__ import annotations

from zactor.message import BUILT_IN, Message


class OpenReserve(Message[None], wire=f"{BUILT_IN}OpenReserve", idempotent=True):
    """Tells a process that erasures in these shards wait. Their journals, if full, get space from its reserve."""

    shards: tuple[int, ...]
    is_command: bool = False
