"""The pictures of the kernel's README, drawn from the code: `python -m tests.kernel.pages` writes them."""

from __future__ import annotations

from tests.kernel.ways import ZACTOR
from zactor.kernel.connections.link import CLOSED, NEW, OURS, THEIRS

README = ZACTOR / "kernel" / "README.md"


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
    return {"ours": picture(OURS, CLOSED), "theirs": picture(THEIRS, NEW)}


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
