"""The table of growth: all scenes, and the commands that have no row in any scene, each with the reason."""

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

_LASTS = "lasts for a given time, and does as much as fits into that time"
_SERVES = "serves until it is stopped; the scene `files` has the calls that it makes"
_DAMAGE = "needs a damaged or lost folder for each size"
_CLOCKS = "needs a process for each clock"

NOT_MEASURED = {
    "up": "forks the launcher out of the measuring process; `check` and `sim` have its reading and its starts",
    "key rotate": "restarts the processes of a topology on several hosts",
    "chaos": _LASTS,
    "kv load": _LASTS,
    "fs mount": _SERVES,
    "fs s3": _SERVES,
    "state follow": "never ends; `workflow follow` reads a feed in the same way",
    "state drain": "only waits, while processes that are not measured move the shards",
    "state adopt": _DAMAGE,
    "state recover": _DAMAGE,
    "raft repair": _DAMAGE,
    "raft recover": _DAMAGE,
    "paxos repair": _DAMAGE,
    "paxos recover": _DAMAGE,
    "kv lease show": "needs the id of a lease; `kv lease ls` asks the same question",
    "time status": _CLOCKS,
    "time exchange": _CLOCKS,
    "time matrix": f"{_CLOCKS}, and compares each pair",
    "time plot": _CLOCKS,
}
"""The commands whose work has a size that no scene measures."""
