"""Pictures and tables of the kernel's README, drawn from the code: `python -m tests.kernel.pages` writes them."""

from __future__ import annotations

from tests.kernel.ways import ZACTOR, stations, table, way
from zactor.kernel.link import CLOSED, NEW, OURS, THEIRS

README = ZACTOR / "kernel" / "README.md"

CHANGES_MAX = {"tell": 18, "ask": 48}
"""Changes of file on the way of a message, beyond which nobody follows it in one sitting."""


def picture(states: dict[str, dict[str, str]], first: str) -> str:
    """A table of states as GitHub draws it."""
    lines = [f"    [*] --> {first}"]
    for state, events in states.items():
        for to in dict.fromkeys(events.values()):
            because = ", ".join(event for event, target in events.items() if target == to)
            lines.append(f"    {state} --> {to}: {because}")
    return "\n".join(["```mermaid", "stateDiagram-v2", *lines, "```", ""])


def parts() -> dict[str, str]:
    """Each part of the README that is drawn."""
    drawn = {"ours": picture(OURS, CLOSED), "theirs": picture(THEIRS, NEW)}
    for name, most in CHANGES_MAX.items():
        calls = way(is_ask=name == "ask")
        assert len(stations(calls)) - 1 <= most, f"{name} goes through too many files: {table(calls)}"
        drawn[name] = table(calls)
    return drawn


def drawn(text: str) -> str:
    """The README with its parts drawn again."""
    for name, part in parts().items():
        before, start, rest = text.partition(f"<!-- {name} -->\n")
        _, end, after = rest.partition("<!-- end -->\n")
        assert end, name
        text = before + start + part + end + after
    return text


if __name__ == "__main__":
    README.write_text(drawn(README.read_text()))
