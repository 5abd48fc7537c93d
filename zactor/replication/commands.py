"""What the commands of `zactor raft` and `zactor paxos` share. It returns texts, and prints nothing."""

from __future__ import annotations

import time

from .messages import Survived


def recovery_question(peer: str) -> str:
    """Return the question that an operator confirms before a recovery."""
    return f"Go on with what {peer} has, and give up all that only others have?"


def recovery_report(peer: str, found: Survived) -> list[str]:
    """Return the lines that say what a recovery has kept."""
    at = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(found.time_ns // 10**9))
    return [
        f"{peer} goes on; " + (f"its last command is of {at}" if found.time_ns else "it has no command"),
        "changes that were answered after that may be missing",
        f"the other peers get everything from {peer} when they run; each keeps its old log in a folder given-up.N",
    ]
