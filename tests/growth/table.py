"""The table of growth: all scenes, and the commands that need no row, each with the reason."""

from tests.growth import calls, commands, histories

SCENES = (*histories.SCENES, *calls.SCENES, *commands.SCENES)

_ONE_REQUEST = "sends one request about one thing, and prints a line"
_MEMBERS = "changes one member of a group, which has only a few"

WITHOUT_SIZE = {
    "new": "copies a fixed template",
    "help": "reads the manual, which is fixed",
    "kinds": "reads the installed kinds, and nothing that a topology has stored",
    "schema": "reads the installed kinds, and nothing that a topology has stored",
    "doctor": "makes a fixed list of checks",
    "completion": "prints a fixed script",
    "lost retry": _ONE_REQUEST,
    "lost drop": _ONE_REQUEST,
    "workflow pause": _ONE_REQUEST,
    "workflow resume": _ONE_REQUEST,
    "kv lease keep": _ONE_REQUEST,
    "kv lease revoke": _ONE_REQUEST,
    "raft add": _MEMBERS,
    "raft remove": _MEMBERS,
    "paxos reconfigure": _MEMBERS,
}
"""The commands whose own work has no size."""
