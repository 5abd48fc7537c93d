"""The result of trying the code of a workflow on its waiting runs."""

from __future__ import annotations

import msgspec

from zactor.live.home.folders import command_name


class RunsVerdict(msgspec.Struct, frozen=True):
    """The result of replaying the waiting runs of a node.

    `unread` says why the runs could not be read. `only_parked` says that the objection concerns no run that could go on
    now. `loss` says how many runs a lower `retention` erases at once.
    """

    node: str
    checked: int = 0
    objection: str = ""
    unread: str = ""
    warning: str = ""
    only_parked: bool = False
    loss: str = ""
    differing: tuple[str, ...] = ()  # the keys of the runs of the objection

    def with_damage(self, damage: list[str]) -> RunsVerdict:
        """Return the verdict with a warning that names the damaged blocks whose runs were left out, if any."""
        if not damage:
            return self
        more = f"; and {len(damage) - 1} more" if len(damage) > 1 else ""
        text = (
            f"some runs of the workflow {self.node} cannot be read, so zactor has not checked the code against those "
            f"runs: {damage[0]}{more}"
        )
        return msgspec.structs.replace(self, warning=f"{self.warning}\n{text}".strip())

    @property
    def note(self) -> str:
        """The warning for runs that could not be read."""
        return (
            f"the runs of the workflow {self.node} cannot be read, so zactor has not checked the code against them: "
            f"{self.unread}"
        )


def refusal_of_losses(losses: list[str], command: str) -> str:
    """Return why a command, such as `up`, does not go on without `--yes`."""
    hint = f"put the old retention back, or confirm the erasure with: {command_name()} {command} --yes"
    return "\n".join([*losses, hint])
