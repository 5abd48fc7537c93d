"""Tables that say which commands are destructive, and which flags have no effect beside other flags.

Each shipped command stands in one of the three sets below; a test checks this. A command needs no check of its own:
`zactor.cli.invocation` and `find_running` read these tables.
"""

from __future__ import annotations

from typing import NamedTuple


def _commands(*lines: str) -> frozenset[str]:
    """Expand lines such as `fs: rm mv` into the commands `fs rm` and `fs mv`."""
    groups = (line.rpartition(": ") for line in lines)
    return frozenset(f"{group} {name}".strip() for group, _, names in groups for name in names.split())


DESTRUCTIVE = _commands(
    "down stop restart kill",
    "hold: release",
    "key: revoke",
    "state: erase purge-former-values recover drain upgrade restore adopt",
    "workflow: cancel pause",
    "runs: rm prune",
    "lost: drop",
    "fault: cut pause slow skew",
    "balancer: drain",
    "fs: put restore cp mv rm drain",
    "kv: put delete txn restore load",
    "kv lease: revoke",
    "paxos: resign reconfigure repair recover",
    "raft: transfer add remove snapshot repair recover",
)
"""Commands that delete, replace or stop something. If the topology is in doubt, they refuse and ask for `-t`."""

DESTRUCTIVE_WITH = {"workflow start": "--again", "state timers": "--remove", "fs snapshot": "--remove"}
"""Commands that replace something only with this flag."""

HARMLESS_WITH = ("--dry-run", "--check")
"""Flags with which a command changes nothing."""

HARMLESS = _commands(
    "save ps top start ask send logs runs lost trace why replay view diagram diff",
    "export: perfetto",
    "hold: list",
    "key: new list",
    "state: list get follow query save timers",
    "workflow: start result follow status list retry resume export",
    "lost: retry",
    "fault: resume heal",
    "balancer: status undrain",
    "fs: get cat save mkdir ls tree stat du df undrain fsck s3 snapshot mount",
    "kv: get range watch lock elect status save",
    "kv lease: grant keep show ls",
    "paxos: status log",
    "raft: status log",
    "time: status exchange matrix plot",
)
"""Commands that read, add or resume. If the topology is in doubt, they go on and say which topology they use."""

WITHOUT_CHOICE = _commands(
    "new help kinds schema doctor completion up ls check graph restore sim chaos judge",
    "export: kubernetes systemd",
    "workflow: check",
)
"""Commands that never choose a running topology: they need none, or take a file, by default that of this folder."""


TAKE_URLS = frozenset(["save folder", "restore folder", "restore --purges"])
"""The commands with their parameters that take a URL in place of a path. Any other local path refuses a URL."""

OTHER_PATHS = frozenset(["new name"])
"""The local paths that neither their type, their name nor their placeholder shows to be one."""


class IdleFlags(NamedTuple):
    """A rule: `flags` have no effect together with any flag of `beside`, or unless a flag of `without` is given.

    An argument goes by the name of its parameter. `--flag=PATTERN` means a flag with a matching value. With
    `is_refused` the command fails instead of warning, because it would do something else than the user asked for.
    """

    flags: str
    beside: str = ""
    without: str = ""
    is_refused: bool = False


_NAMED_RUN = IdleFlags("-t", beside="-r=*/*")
_END = IdleFlags("end", beside="--prefix")
_SAVE_EVERY = IdleFlags("--save-every", without="--save-to", is_refused=True)
_BOUND = IdleFlags("--bound", without="--read=bounded")

IDLE_FLAGS: dict[str, tuple[IdleFlags, ...]] = {
    "up": (
        IdleFlags("--dry-run", beside="--take --pods", is_refused=True),
        IdleFlags("--hold", beside="--take --pods", is_refused=True),
        IdleFlags(
            "-d --watch --code --back --drop-field --accepted --inline --record --set --http --metrics"
            " --discard-state --adopt-state",
            beside="--pods",
        ),
    ),
    **dict.fromkeys(("logs", "lost", "trace", "why", "diagram", "export perfetto", "time plot"), (_NAMED_RUN,)),
    "restore": (IdleFlags("--yes --discard-state --rehearsal", beside="--check"),),
    "view": (IdleFlags("--port", beside="--html"), IdleFlags("-t", beside="what=*/* what=*.yaml what=*.yml what=*.py")),
    "sim": (IdleFlags("-j --for", beside="--story"), IdleFlags("--seed -j --for", beside="file=*.json")),
    "state query": (IdleFlags("-t", beside="--save"),),
    "workflow check": (IdleFlags("--timeout", beside="--runs"),),
    "export kubernetes": (IdleFlags("--yes", beside="--offline"), _SAVE_EVERY),
    "export systemd": (_SAVE_EVERY,),
    "fs put": (IdleFlags("--resume", beside="local=-"),),
    "fs get": (IdleFlags("--resume", beside="local=-"),),
    "kv get": (IdleFlags("-o=[!-]*", beside="--json", is_refused=True), _BOUND),
    "kv delete": (_END._replace(is_refused=True),),
    "kv range": (_END, IdleFlags("--limit --keys-only", beside="--count")),
    "kv watch": (_END,),
    "kv elect": (IdleFlags("--ttl --wait", without="value"), IdleFlags("--json", beside="value")),
    "kv load": (_BOUND,),
}
