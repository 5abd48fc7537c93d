"""A subclass of a peer that was written for 0.2.0 can call and override what has moved into the peer's parts."""

from pathlib import Path

import pytest

from nodes.files.metaserver.actor import Metadata
from nodes.paxos import PaxosPeer
from nodes.raft import RaftPeer
from zactor import Actor, Refused
from zactor.moved.members import MEMBER_OF_A_GROUP
from zactor.replication import OpenSession
from zactor.replication.member_parts import MemberParts

both = pytest.mark.parametrize("kind", [RaftPeer, PaxosPeer])


def started(virtual, kind):
    virtual.add("kv", kind, machine="kv.store")
    virtual.run(2.0)
    return virtual.actor("kv")


@both
def test_each_former_name_can_be_read(virtual, kind):
    peer = started(virtual, kind)

    assert [name for name in MEMBER_OF_A_GROUP if not hasattr(peer, name)] == []
    assert (peer.nodes, peer.voters, peer.hears_leader, peer.no_space) == ({"kv"}, {"kv"}, True, None)
    assert peer.ref_of("kv") == kind.ref_of(peer, "kv") == peer.ref


@both
def test_an_override_of_a_former_method_or_property_is_heeded(virtual, kind):
    class ReadOnly(kind):
        def check_writable(self):
            super().check_writable()
            raise Refused("this store is closed")

        @property
        def trouble(self):
            return super().trouble or "closed"

    class Derived(ReadOnly):
        pass

    peer = started(virtual, Derived)

    assert peer.status().endswith("; closed")
    with pytest.raises(Refused, match="this store is closed"):
        virtual.ask("kv", OpenSession())


def test_a_subclass_can_narrow_the_former_property_hosted(virtual):
    class Typed(RaftPeer):
        @property
        def hosted(self):
            return super().hosted

    peer = started(virtual, Typed)

    assert peer.is_serving
    assert peer.hosted is peer.sessions.machine


def test_an_override_is_heeded_where_the_part_has_a_plain_attribute(virtual):
    class Rounded(RaftPeer):
        @property
        def time_ns(self):
            return super().time_ns | 1

    peer = started(virtual, Rounded)
    virtual.ask("kv", OpenSession())

    assert peer._member_parts.log_service.time_ns == vars(peer._member_parts.log_service)["time_ns"] + 1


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


@both
def test_a_peer_takes_no_name_that_was_free_for_subclasses(virtual, kind):
    """`member_names.txt` has the names that peers had in 0.2.0. New state belongs into `MemberParts`."""
    lines = Path(__file__).with_name("member_names.txt").read_text().splitlines()
    taken = {name: set(names) for name, *names in map(str.split, lines)}

    for name, found in (kind.__name__, started(virtual, kind)), ("Metadata", Metadata):
        new = set(dir(found)) - set(dir(Actor)) - taken[name]
        assert [each for each in new if "_member_parts" not in each and not each.startswith("__")] == []
