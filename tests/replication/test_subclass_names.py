"""A subclass of a peer may use the names that the peer's parts have."""

import pytest

from nodes.paxos import PaxosPeer
from nodes.raft import RaftPeer
from zactor.replication import OpenSession
from zactor.replication.member_parts import MemberParts

both = pytest.mark.parametrize("kind", [RaftPeer, PaxosPeer])


def started(virtual, kind):
    virtual.add("kv", kind, machine="kv.store")
    virtual.run(2.0)
    return virtual.actor("kv")


@both
@pytest.mark.parametrize("use", ["attribute", "setting", "method"])
def test_a_subclass_may_use_the_name_of_any_part(virtual, kind, use):
    names = [*MemberParts.__annotations__, "parts", "begin_empty", "saved_index"]

    def own(_self):
        return "mine"

    def assign(self):
        for name in [*names, "_roster", "_parts"]:
            setattr(self, name, "mine")

    bodies = {
        "attribute": {"__init__": assign},
        "setting": {"__annotations__": dict.fromkeys(names, str), **dict.fromkeys(names, "mine")},
        "method": dict.fromkeys(names, own),
    }
    peer = started(virtual, type("Own", (kind,), {"__module__": __name__, **bodies[use]}))

    assert virtual.ask("kv", OpenSession()) == peer.sessions.origin + 1
    assert {getattr(peer, name)() if use == "method" else getattr(peer, name) for name in names} == {"mine"}
