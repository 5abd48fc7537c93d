"""The right to configure networks, CAP_NET_ADMIN. Ordinary users lack it, and so does root in most containers."""

from __future__ import annotations

import os
import re
import shutil
from pathlib import Path

_NET_ADMIN = 1 << 12  # linux/capability.h


def _has_net_admin() -> bool:
    status = Path("/proc/self/status")
    found = re.search(r"CapEff:\s*(\w+)", status.read_text()) if status.exists() else None
    return found is not None and bool(int(found[1], 16) & _NET_ADMIN)


IS_NETWORK_ADMIN = os.geteuid() == 0 and _has_net_admin()
"""Whether a test can make networks of its own."""

_SETPRIV = ("setpriv", "--bounding-set=-net_admin", "--inh-caps=-net_admin")

WITHOUT_NET_ADMIN = _SETPRIV if IS_NETWORK_ADMIN and shutil.which("setpriv") else ()
"""The first words of a command that must work without that right."""
