"""A group without peers sets no timer while it is idle, and still ends leases, watches and sessions in time."""

import pytest

from nodes.kv import KvClient
from nodes.kv import operations as op
from nodes.paxos import PaxosPeer
from nodes.raft import RaftPeer
from zactor import Actor, Message, Replicated, on
from zactor.replication import LetGo, OpenSession
from zactor.replication.members.regrouping import LEAVING_NS

pytestmark = pytest.mark.parametrize("kind", [RaftPeer, PaxosPeer])


class AwaitChange(Message[bool]):
    lease_s: float
    wait_s: float


class Watcher(Actor):
    """Puts a key with a lease, ends its session, and watches the key."""

    store: Replicated

    @on
    async def await_change(self, message: AwaitChange) -> bool:
        kv = KvClient(self, self.store)
        written = await kv.put(b"a", b"", lease=await kv.grant(message.lease_s))
        await kv.close()
        return await kv.changed(op.WatchFrom(key=b"a", start=written.revision + 1), message.wait_s)


def rested(virtual, kind):
    virtual.add("kv", kind, machine="kv.store")
    virtual.add("watcher", Watcher, store=["kv"])
    virtual.run(5.0)
    return virtual.actor("kv")


def inputs_within(virtual, seconds: float) -> int:
    cell = virtual.actor("kv")._cell
    before = cell.handled
    virtual.run(seconds)
    return cell.handled - before


def test_an_idle_peer_is_never_woken(virtual, kind):
    peer = rested(virtual, kind)

    assert inputs_within(virtual, 100.0) == 0
    assert peer.is_serving
    assert peer.early_warnings(frozenset()) == {}


def test_a_peer_that_was_to_go_and_has_stayed_forgets_that_and_rests_again(virtual, kind):
    peer = rested(virtual, kind)
    assert virtual.ask("kv", LetGo(going=("kv",))).word == "no"

    virtual.run(LEAVING_NS / 1e9 + 5.0)

    assert (peer.regrouping.leaving, inputs_within(virtual, 100.0)) == (set(), 0)


def test_a_silent_session_ends_and_the_peer_rests_again(virtual, kind):
    rested(virtual, kind)
    virtual.run(100.0)
    virtual.ask("kv", OpenSession())

    virtual.run(29.0)
    assert not virtual.logged("lease_ended")
    virtual.run(10.0)
    assert virtual.logged("lease_ended")
    assert inputs_within(virtual, 100.0) == 0


@pytest.mark.parametrize(("lease_s", "wait_s"), [(7.0, 20.0), (20.0, 7.0)])
def test_a_lease_and_a_watch_end_in_time_without_regular_ticks(virtual, kind, lease_s, wait_s):
    cell = rested(virtual, kind)._cell
    began_ns = virtual.now_ns
    handled = cell.handled

    has_changed = virtual.ask("watcher", AwaitChange(lease_s=lease_s, wait_s=wait_s), 60.0)

    assert has_changed == (lease_s < wait_s)
    assert 7.0 <= (virtual.now_ns - began_ns) / 1e9 < 7.1
    assert cell.handled - handled < 25 + 2 * 7  # a tick and a sync each second commit the time
    virtual.run(20.0)
    assert inputs_within(virtual, 100.0) == 0


def test_a_subclass_with_a_periodic_hook_is_still_called_twice_a_second(virtual, kind):
    looks = []

    class Looking(kind):
        def look_at_the_group(self, now_ns):
            super().look_at_the_group(now_ns)
            looks.append(now_ns)

    rested(virtual, Looking)

    assert len(looks) >= 9
