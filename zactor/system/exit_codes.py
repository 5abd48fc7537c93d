"""The words for the exit code of a process. A launcher logs them, and commands read them in logs of any version."""

from __future__ import annotations

import re

EXIT_ENDED = 70  # sysexits' EX_SOFTWARE: a failure went beyond the actors

UNCLEAN = re.compile(r"killed by signal|exit [1-9]")


def exit_text(code: int, because: str = "") -> str:
    """Describe the end of a process by its exit code, after the reason if one is known."""
    text = f"killed by signal {-code}" if code < 0 else f"exit {code}"
    return f"{because} ({text})" if because else text


def is_crash(text: str) -> bool:
    """Return whether a text has the `exit_text` of a process that has crashed."""
    return UNCLEAN.search(text) is not None


def is_clean_exit(text: str) -> bool:
    """Return whether a text begins with the `exit_text` of a process that has ended well, and gave no reason."""
    return text.startswith(exit_text(0))


def is_reported_failure(text: str) -> bool:
    """Return whether a text has the `exit_text` of a process that has reported a failure, and then ended itself."""
    return f"({exit_text(EXIT_ENDED)})" in text
