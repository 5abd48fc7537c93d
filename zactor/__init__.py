"""The vocabulary of an actor's author: `from zactor import Actor, Message, Ref, on`.

Each name is loaded when it is asked for, so that who imports one part of zactor, such as the pytest plugin, pays for
no other; only names for programs outside of any topology, such as `Client`, `launch` and `NotRunning`, load sockets or
an event loop. Inside zactor a name is imported from where it is defined.
"""

import importlib
from typing import TYPE_CHECKING, Any

from zactor import moved
from zactor.plugins import shipped

moved.install()
shipped.install()

if TYPE_CHECKING:
    from nodes.balancer.policies.policy import Policy
    from zactor.actor import Actor, Down, LinkChanged, Up, Zone, link, on
    from zactor.clients.blocking import AsyncClient, Client, ClientClosed
    from zactor.context import Later
    from zactor.durability.session import Session
    from zactor.errors import (
        ActorFailed,
        ActorStopped,
        AskCycle,
        AskTimeout,
        Cancelled,
        ConnectionLost,
        Corrupt,
        DiskFailed,
        DiskFull,
        Failure,
        Forbidden,
        NeverAnswered,
        OutcomeUnknown,
        Overloaded,
        Refused,
        TooLarge,
        Unhandled,
        UserError,
    )
    from zactor.home.folders import AlreadyRunning, NotRunning
    from zactor.judges.workload import Workload
    from zactor.launchers.launch import launch
    from zactor.launchers.processes import StartFailed
    from zactor.message import Bulk, Envelope, Message, Opaque, Ref, Refs, field
    from zactor.replication.client import SessionClient
    from zactor.replication.replicated import Replicated
    from zactor.replication.statemachine import Entry, StateMachine
    from zactor.storage.disk import Disk
    from zactor.supervision import Supervision
    from zactor.table import Table
    from zactor.topics import Topic
    from zactor.topology.build import Node, Topology
    from zactor.units import ByteSize, Duration
    from zactor.values.secret import Secret
else:
    _NAMES = {
        "actor": "Actor Down LinkChanged Up Zone link on",
        "context": "Disk Later",
        "errors": "ActorFailed ActorStopped AskCycle AskTimeout Cancelled ConnectionLost Corrupt DiskFailed DiskFull"
        " Failure Forbidden NeverAnswered OutcomeUnknown Overloaded Refused TooLarge Unhandled UserError",
        "message": "Bulk Envelope Message Opaque Ref Refs field",
        "supervision": "Supervision",
        "table": "Table",
        "durability.session": "Session",
        "topics": "Topic",
        "units": "ByteSize Duration",
        "values.secret": "Secret",
        "replication.statemachine": "Entry StateMachine",
        "judges.workload": "Workload",
        "replication.replicated": "Replicated",
        "replication.client": "SessionClient",
        "clients.blocking": "AsyncClient Client ClientClosed",
        "topology.build": "Node Topology",
        "launchers.launch": "launch",
        "home.folders": "AlreadyRunning NotRunning",
        "launchers.processes": "StartFailed",
    }
    _HOMES = {name: f"zactor.{home}" for home, names in _NAMES.items() for name in names.split()}
    _HOMES["Policy"] = "nodes.balancer.policies.policy"

    def __getattr__(name: str) -> Any:
        if f"zactor.{name}" in moved.MOVED:
            return importlib.import_module(f"zactor.{name}")
        if name not in _HOMES:
            raise AttributeError(f"module 'zactor' has no attribute {name!r}")
        value = globals()[name] = getattr(importlib.import_module(_HOMES[name]), name)
        return value


__all__ = [
    "Actor",
    "ActorFailed",
    "ActorStopped",
    "AlreadyRunning",
    "AskCycle",
    "AskTimeout",
    "AsyncClient",
    "Bulk",
    "ByteSize",
    "Cancelled",
    "Client",
    "ClientClosed",
    "ConnectionLost",
    "Corrupt",
    "Disk",
    "DiskFailed",
    "DiskFull",
    "Down",
    "Duration",
    "Entry",
    "Envelope",
    "Failure",
    "Forbidden",
    "Later",
    "LinkChanged",
    "Message",
    "NeverAnswered",
    "Node",
    "NotRunning",
    "Opaque",
    "OutcomeUnknown",
    "Overloaded",
    "Policy",
    "Ref",
    "Refs",
    "Refused",
    "Replicated",
    "Secret",
    "Session",
    "SessionClient",
    "StartFailed",
    "StateMachine",
    "Supervision",
    "Table",
    "TooLarge",
    "Topic",
    "Topology",
    "Unhandled",
    "Up",
    "UserError",
    "Workload",
    "Zone",
    "field",
    "launch",
    "link",
    "on",
]
