"""When the watchdog calls a loop busy, which cause it names, and whom it tells. Stacks, sockets and time are fakes."""

import asyncio
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from zactor.live.book import Book, BookEntry
from zactor.live.monitoring import watchdog


def call_in(module):
    code = call_in.__code__.replace(co_qualname="work", co_filename=f"{module}.py")
    return watchdog.StackEntry(module, SimpleNamespace(f_code=code), 1, 0)


IDLE, DISK, KERNEL = [call_in("selectors")], [call_in("zactor.live.state.disk")], [call_in("zactor.kernel")]
CALLBACK = watchdog.StackEntry("asyncio", SimpleNamespace(f_code=asyncio.Handle._run.__code__), 1, 0)
HANDLER = [call_in("library"), call_in("shop"), call_in("functools"), *KERNEL, CALLBACK, call_in("script")]
COPIES = {"far": BookEntry(1, 1, "outside"), "near": BookEntry(2, 1, "outside", host="here", inside="inside")}
BOOK = Book(1, "run", {}, COPIES | {"cut": BookEntry(3, 1, "outside"), "down": BookEntry(4, 1)}, here="here")
CELLS = {name: SimpleNamespace(name=name, sharding=name == "carts", queued=True, busy_ns=0) for name in ("a", "carts")}


def watched(monkeypatch, stacks, turning=None, queue=()):
    """Run a watchdog that sees one stack at each look, 150 ms apart. Only an idle loop runs its callbacks."""
    seen, callbacks = [], []

    def wait(_seconds):
        seen.append([*stacks, []][len(seen)])
        while callbacks and seen[-1] is IDLE:
            setattr(*callbacks.pop())
        return not seen[-1]

    world = Mock(book=BOOK, now_ns=lambda: len(seen) * 150_000_000, is_cut_off_from="cut".__eq__, signs=[], log=[])
    world.loop.call_soon_threadsafe = lambda _function, *values: callbacks.append(values)
    world.kernel = Mock(turning=CELLS.get(turning), queue=queue, cells=CELLS)
    frames = world.kernel.peers.busy.readers = dict.fromkeys([*BOOK.processes, "unknown"])
    world.kernel.peers.busy.frames = lambda cause, _ns, is_disk: world.signs.append(cause) or frames
    world.threading.Event = lambda: Mock(wait=lambda s: [] in seen or wait(s), is_set=lambda: [] in seen)
    world.start_thread = lambda work, _name: work()
    world.asyncio = Mock(run=asyncio.run, sleep=lambda seconds: asyncio.sleep(0, wait(seconds)))
    world.Speaker = lambda _, node: Mock(write=lambda *event: world.log.append((node, event[2]["busy_ms"])))
    world.stack_of = lambda _thread, depth: seen[-1][:depth]
    for name in ("threading", "start_thread", "asyncio", "Speaker", "Sockets", "stack_of"):
        monkeypatch.setattr(watchdog, name, getattr(world, name))
    watchdog.LoopWatchdog(world, "").start()
    return world


@pytest.mark.parametrize(
    ("stacks", "given", "signs"),
    [
        ([IDLE, HANDLER, IDLE, HANDLER, HANDLER, IDLE], {}, ["its loop is blocked by work (shop.py:1)"]),
        ([KERNEL, KERNEL, DISK, DISK], {}, ["its loop is busy", "its loop is busy", "its disk has stalled"]),
        ([KERNEL] * 2, {"turning": "a"}, ["its loop is busy with the state or the messages of a"]),
        ([IDLE] * 3, {"queue": [CELLS["a"]]}, ["its loop is busy"] * 2),
        ([IDLE] * 3, {"queue": [Mock(queued=False)]}, []),
    ],
)
def test_each_look_at_a_loop_that_is_held_up_gives_a_sign_with_the_cause(monkeypatch, stacks, given, signs):
    assert watched(monkeypatch, stacks, **given).signs == signs


@pytest.mark.parametrize(("idle_looks", "openings"), [(65, 1), (67, 2)])
def test_signs_go_to_the_reachable_copies_by_connections_that_stay_for_ten_seconds(monkeypatch, idle_looks, openings):
    sockets = watched(monkeypatch, [DISK, DISK, *[IDLE] * (idle_looks - 1), DISK, DISK]).Sockets
    assert sockets.call_count == openings
    assert [each.args for each in sockets().connect.mock_calls] == [("far", 1, "outside"), ("near", 1, "inside")] * 2


@pytest.mark.parametrize(("turning", "node"), [(None, "carts"), ("a", "a")])
def test_each_cause_is_logged_after_a_second_and_then_at_intervals(monkeypatch, turning, node):
    monkeypatch.setattr(watchdog, "WARNED_EVERY_NS", 600_000_000)
    world = watched(monkeypatch, [IDLE, *[KERNEL] * 8, HANDLER, *[KERNEL] * 4], turning)
    assert world.log == [(node, 1050), (node, 1200), (node, 1650)]
