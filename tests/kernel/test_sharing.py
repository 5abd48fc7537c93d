"""Shared memory between kernels in virtual time, with the real pool: a receiver's array never changes."""

from __future__ import annotations

import fcntl
import gc
import mmap
import os
import random
import resource
import signal
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from nodes.balancer.actor import Broker
from tests.kernel.balance import assert_all_balanced
from tests.kernel.large import (
    LARGE,
    MIB,
    SHAPES,
    Blob,
    Camera,
    Frame,
    GetArray,
    GetBytes,
    Keeper,
    Reader,
    Send,
    array_of,
    digest,
    got,
    noise,
)
from tests.kernel.raw import welcomed_client
from tests.support.arrays import unguarded
from zactor import ConnectionLost, Message, NotBegun
from zactor.debug.replays.replay import Replay
from zactor.kernel.connections.fragments import content_of
from zactor.kernel.connections.loans import SHARED, SharedHead
from zactor.kernel.connections.rights import Rights
from zactor.kernel.formats.wire import BULK
from zactor.kernel.scheduler import Kernel
from zactor.live.net import block_pool
from zactor.live.net.block_pool import BlockPool
from zactor.live.net.shared_memory import BorrowedBlocks
from zactor.recording.file import MemoryRecording
from zactor.recording.recorder import Recorder
from zactor.sim.virtual import Virtual
from zactor.system import libc, shared_memory
from zactor.system.support import IS_LINUX
from zactor.topics import Interest

pytestmark = [pytest.mark.costly, pytest.mark.skipif(not IS_LINUX, reason="only Linux can seal shared memory")]


class Memory:
    """The shared memory of a virtual process. Descriptors travel with their frames, unless it `drops` them."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self.timers: list[Callable[[], None]] = []
        self.pool = BlockPool(lambda _delay_s, function: self.timers.append(function))
        self.borrowed = BorrowedBlocks(lambda _delay_s, function: self.timers.append(function))
        self.reaches = lambda _process: True
        self.drops = False
        self.socket_bytes = 0
        self.seen: dict[int, Any] = {}  # all blocks whose descriptors have come
        self.remembers = False
        receive = kernel.receive

        def with_descriptor(source: str, data: bytes, blobs: Any = ()) -> bool:
            self.socket_bytes += sum(map(len, blobs))
            file = getattr(blobs, "file", None)
            if file is not None and not self.drops:
                self.borrowed.add(os.dup(file.fileno()))
                if self.remembers:
                    self.seen[id(file)] = file
            return receive(source, data, [bytes(memoryview(blob)) for blob in blobs])  # as a socket copies them

        kernel.receive = with_descriptor
        kernel.hooks.owns_blobs = True
        kernel.hooks.shared_memory = self

    def wake(self) -> None:
        if not self._kernel.armed:
            self._kernel.arm()

    def wait(self, looks: int) -> None:
        for _ in range(looks):
            timers, self.timers = self.timers, []
            for function in timers:
                function()


class World:
    """A camera in `front`, and a keeper in each other process, whose ways have been tried already."""

    def __init__(self, *names: str, drops: bool = False) -> None:
        self.virtual = virtual = Virtual()
        self.names = names or ("keeper",)
        self.kernels = {name: virtual.add(name) for name in ("front", *self.names)}
        self.memories = {name: Memory(kernel) for name, kernel in self.kernels.items()}
        self.pool = self.memories["front"].pool
        self.kernels["front"].life.add("camera", Camera)
        for name in self.names:
            self.kernels[name].life.add(name, Keeper)
            self.memories[name].drops = drops
        virtual.start()
        self.outside: Any = virtual.outside("front")
        for name in self.names:
            self.warm(name)

    def warm(self, name: str) -> None:
        for _ in range(2):  # the first one opens the session
            self.ask(name, filled(0))
        self.drop(name)
        self.memories[name].socket_bytes = 0

    def ask(self, name: str, message: Message[Any]) -> Any:
        answer = self.virtual.result(self.outside.ask(self.outside.to(name), message))
        self.virtual.run()
        return answer

    def take(self, name: str = "keeper") -> Any:
        """Return the last message of a keeper, which forgets it."""
        actor: Any = self.kernels[name].cells[name].actor
        return actor.got.pop()

    def drop(self, name: str = "keeper") -> None:
        actor: Any = self.kernels[name].cells[name].actor
        actor.got.clear()
        self.virtual.run()

    def churn(self, count: int = 3) -> None:
        """Send further arrays, which would overwrite any block that has come back."""
        for number in range(count):
            self.ask("keeper", filled(200 + number))
            self.drop()

    def subscribe(self) -> None:
        for name in self.names:
            kernel = self.kernels[name]
            kernel.subscribing.subscribe(kernel.cells[name], "camera", (Interest(),))
        self.virtual.run()


@pytest.fixture
def world() -> World:
    return World()


def filled(value: int, size: int = MIB) -> Frame:
    return Frame(pixels=np.full(size, value, np.uint8))


def blocks_in(pool: BlockPool) -> int:
    return pool.size // MIB


def descriptors() -> int:
    return len(list(Path("/proc/self/fd").iterdir()))


# --- one copy
@pytest.mark.parametrize("shape", SHAPES)
def test_a_large_message_arrives_through_a_block_which_is_used_again(world, shape: str) -> None:
    expected = digest(SHAPES[shape](array_of(LARGE)))

    for _ in range(2):
        assert world.ask("camera", Send(how="ask", shape=shape, size=LARGE)) == expected
        world.drop()

    assert world.memories["keeper"].socket_bytes == 0
    assert world.pool.size < 1.5 * LARGE
    assert_all_balanced(world.virtual)


def test_bulk_stays_bytes_and_holds_no_block(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zactor.kernel.delivery.sharing.BULK_BYTES_MAX", 3 * MIB)
    world = World()

    for _ in range(3):
        world.ask("keeper", Blob(content=noise(3 * MIB)))

    assert [type(each.content) for each in got(world.kernels["keeper"])] == [bytes] * 3
    assert (blocks_in(world.pool), world.memories["keeper"].socket_bytes) == (3, 0)
    for size in (2 * MIB - 1, 2 * MIB, 3 * MIB + 1):  # only the second is worth a block
        world.ask("keeper", Blob(content=bytes(size)))
    assert world.memories["keeper"].socket_bytes == 5 * MIB
    for size in (MIB // 2 - 1, MIB // 2):  # the same for arrays
        world.ask("keeper", filled(1, size))
    assert world.memories["keeper"].socket_bytes == 5.5 * MIB - 1


def test_answers_are_shared_too(world) -> None:
    world.ask("keeper", GetArray(size=MIB))
    world.memories["front"].socket_bytes = 0

    assert world.ask("keeper", GetArray(size=MIB)).tobytes() == noise(MIB)
    assert world.ask("keeper", GetBytes(size=3 * MIB)) == noise(3 * MIB)
    assert type(world.ask("keeper", GetBytes(size=3 * MIB))) is bytes
    assert world.memories["front"].socket_bytes == 0


def test_all_near_subscribers_read_one_block_beside_a_far_one() -> None:
    world = World("a", "b", "far")
    world.memories["front"].reaches = lambda process: process != "far"
    world.kernels["front"].peers.mend("far", "a test")
    world.subscribe()
    world.pool.clear()

    world.ask("camera", Send(how="publish", shape="field", size=MIB))

    assert [digest(world.take(name)) for name in world.names] == [digest(Frame(pixels=array_of(MIB)))] * 3
    assert [world.memories[name].socket_bytes for name in world.names] == [0, 0, MIB]
    assert blocks_in(world.pool) == 1


def test_a_balancer_passes_shared_arrays_on_and_a_handler_of_opaque_gets_bytes() -> None:
    world = World("middle", "keeper")
    world.kernels["middle"].life.add("pool", Broker, links={"workers": ["keeper"]})
    world.kernels["middle"].life.add("reader", Reader)
    world.virtual.start()

    for number in range(1, 5):
        assert world.ask("pool", filled(number, LARGE)) == digest(filled(number, LARGE))
    world.outside.say("reader", filled(9))
    world.virtual.run()

    assert [int(each.pixels.max()) for each in got(world.kernels["keeper"])] == [1, 2, 3, 4]
    assert [type(blob) for blob in got(world.kernels["middle"], "reader")[0].blobs] == [bytes, bytes]


def test_both_sides_replay_a_shared_message() -> None:
    virtual = Virtual()
    kernels = {name: virtual.add(name) for name in ("camera", "keeper")}
    tapes = {name: MemoryRecording() for name in kernels}
    for name, kind in (("camera", Camera), ("keeper", Keeper)):
        Memory(kernels[name])
        Recorder(kernels[name], tapes[name])
        kernels[name].life.add(name, kind)
    virtual.start()
    outside: Any = virtual.outside("keeper")

    virtual.result(outside.ask(outside.to("camera"), Send(how="ask", shape="two fields", size=MIB, count=4)))

    for name, outputs in (("camera", 5), ("keeper", 4)):
        outcome = Replay(tapes[name].read(), name).run()
        assert (outcome.difference, outcome.outputs, outcome.unkept) == (None, outputs, "")


# --- an array never changes
@pytest.mark.parametrize(
    "part",
    [
        lambda array: array[5:9],
        lambda array: array.view(np.uint16)[::-3],
        lambda array: memoryview(array)[1:3],
        lambda array: np.frombuffer(array.data, np.uint8, 4),
        lambda array: np.lib.stride_tricks.sliding_window_view(array, 2)[0],
    ],
)
def test_any_view_keeps_its_block(world, part: Callable[[np.ndarray], Any]) -> None:
    world.ask("keeper", filled(7))
    kept = part(world.take().pixels)

    world.churn()

    assert set(kept.tobytes()) == {7}
    assert blocks_in(world.pool) == 2


def test_a_block_that_another_thread_drops_comes_back(world) -> None:
    world.ask("keeper", filled(7))
    kept = [world.take()]

    thread = threading.Thread(target=kept.clear)
    thread.start()
    thread.join()
    world.virtual.run()
    world.churn()

    assert blocks_in(world.pool) == 1


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_fork_gives_up_all_that_its_process_holds(world) -> None:
    world.ask("keeper", filled(7))
    kept = world.take().pixels
    reading, writing = os.pipe()
    child = os.fork()
    if not child:
        os.read(reading, 1)
        os._exit(0 if (kept == 7).all() else 1)

    del kept
    world.virtual.run()
    world.churn()
    os.write(writing, b"x")

    assert os.waitpid(child, 0)[1] == 0
    assert (blocks_in(world.pool), world.memories["keeper"].socket_bytes) == (1, 0)
    os.close(reading)
    os.close(writing)


@pytest.mark.parametrize("loser", ["front", "keeper"])
def test_the_blocks_of_a_lost_session_are_given_up(world, loser: str) -> None:
    world.ask("keeper", filled(7))
    kept = world.take().pixels

    world.kernels[loser].peers.mend("front" if loser == "keeper" else "keeper", "a test")
    world.virtual.run()
    assert world.pool.size == 0
    world.warm("keeper")
    world.churn()

    assert (kept == 7).all()
    assert world.memories["keeper"].socket_bytes == 0


def test_a_cancelled_ask_returns_its_block(world) -> None:
    first, second = (world.outside.ask(world.outside.to("keeper"), filled(number, LARGE)) for number in (1, 2))

    world.outside.cancel(second)

    with pytest.raises(NotBegun):
        world.virtual.result(second)
    world.virtual.result(first)
    world.drop()
    world.memories["front"].wait(block_pool.IDLE_LOOKS_MAX)
    assert world.pool.size == 0
    assert_all_balanced(world.virtual)


@pytest.mark.parametrize("seed", range(4))
def test_whatever_happens_each_kept_array_stays(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(block_pool, "POOL_BYTES", 6 * MIB)
    rng = random.Random(seed)
    world = World("a", "b")
    kept: list[tuple[int, np.ndarray]] = []

    for number in range(1, 120):
        name = rng.choice(world.names)
        world.outside.say(name, filled(number, rng.randrange(MIB // 2, MIB)))
        if rng.random() < 0.1:
            world.virtual.run(seconds=rng.random() / 2000)
            loser, other = rng.sample(["front", name], 2)
            world.kernels[loser].peers.mend(other, "a test")
        world.virtual.run()
        world.memories[rng.choice(list(world.memories))].wait(rng.randrange(3))
        while got(world.kernels[name], name):
            kept.append((number, world.take(name).pixels[rng.randrange(1000) :: 4001]))
        while len(kept) > rng.randrange(3, 9):
            kept.pop(rng.randrange(len(kept)))
        assert all((part == value).all() for value, part in kept)
        assert world.pool.size <= 6.5 * MIB

    assert 0 < sum(memory.socket_bytes for memory in world.memories.values()) < 60 * MIB


# --- a write by C code harms nobody
def scribble(array: np.ndarray, places: Any = (0, 70_000, -1)) -> None:
    np.add.at(unguarded(array), np.array(places, int), 1)


@pytest.mark.parametrize("pagemap", ["/proc/self/pagemap", "/no/such/file", "/dev/zero", "/dev/null"])
@pytest.mark.parametrize("size", [MIB, 5 * MIB], ids=["small pages", "huge pages"])
def test_a_written_page_hides_no_later_message_of_its_block(
    pagemap: str, size: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(shared_memory, "_PAGEMAP", pagemap)
    world = World()
    world.pool.clear()

    for number, places in enumerate([(0,), (), (), (70_000,), (-1,), (), (0, -1), ()], 1):
        assert world.ask("keeper", filled(number, size)) == digest(filled(number, size))
        pixels = world.take().pixels
        scribble(pixels, places)
        assert (int(pixels.sum()), pixels.flags.writeable) == (number * size + len(places), False)
        del pixels
        world.virtual.run()

    assert (blocks_in(world.pool), world.memories["keeper"].socket_bytes) == (size // MIB, 0)


def test_a_mapping_begins_at_a_huge_page_and_leaves_no_addresses_behind() -> None:
    def reserved_bytes() -> int:
        return int(Path("/proc/self/statm").read_text().split()[0]) * mmap.PAGESIZE

    block = block_pool.Block(frozenset(), 3 * MIB + 1)
    before = reserved_bytes()

    for _ in range(100):
        view = np.frombuffer(shared_memory.attach(block.fileno()).new_holder(), np.uint8)
        assert view.ctypes.data % (2 * MIB) == 0
    del view

    assert reserved_bytes() - before < 4 * MIB


def test_a_block_that_nobody_writes_is_mapped_once(world, monkeypatch: pytest.MonkeyPatch) -> None:
    world.churn(1)
    attach = shared_memory.attach
    attached = []
    monkeypatch.setattr(shared_memory, "attach", lambda descriptor: attached.append(descriptor) or attach(descriptor))

    world.churn()

    assert attached == []


def test_two_letters_in_one_block_see_nothing_of_each_other() -> None:
    block = block_pool.Block(frozenset(), MIB)
    borrowed = BorrowedBlocks(lambda *_values: None)
    views: list[Any] = []

    for descriptors_at_once in (1, 1, 2):
        for _ in range(descriptors_at_once):
            borrowed.add(os.dup(block.fileno()))
        for _ in range(descriptors_at_once):
            views.append(borrowed.read(block.id, lambda _is_reusable: None))
            assert views[-1][: len(block.id)] == block.id
    for number, view in enumerate(views, 1):
        view[1000] += number

    assert [view[1000] for view in (block.view, *views)] == [0, 1, 2, 3, 4]


def test_a_block_that_is_mapped_needs_no_further_descriptor_unless_it_was_written(world) -> None:
    world.churn(1)
    world.memories["keeper"].drops = True

    assert world.ask("keeper", filled(1)) == digest(filled(1))
    scribble(world.take().pixels)
    world.virtual.run()

    with pytest.raises(ConnectionLost):
        world.ask("keeper", filled(2))


@pytest.mark.parametrize("size", [1, 100, 100_000, MIB])
@pytest.mark.parametrize("readers", [("first", "second", "reader"), ("reader", "first", "second")])
def test_subscribers_in_one_process_share_no_bytes(size: int, readers: tuple[str, ...]) -> None:
    world = World("a", "b")
    kernel = world.kernels["a"]
    for name in readers:
        kernel.life.add(name, Reader if name == "reader" else Keeper)
    world.virtual.start()
    world.subscribe()
    for name in readers:
        kernel.subscribing.subscribe(kernel.cells[name], "camera", (Interest(),))
    world.virtual.run()

    world.ask("camera", Send(how="publish", shape="field", size=size))

    keepers = [world.take("b"), *(got(kernel, name)[0] for name in ("a", "first", "second"))]
    for message in keepers:
        assert message.pixels.tobytes() == noise(size)
        scribble(message.pixels, [0])
    assert got(kernel, "reader")[0].blobs[0] == noise(size)


def test_the_only_receiver_in_a_process_reads_the_block_itself(world) -> None:
    world.subscribe()
    world.ask("keeper", GetArray(size=MIB))

    world.ask("camera", Send(how="publish", shape="field", size=MIB))
    world.ask("keeper", filled(1))
    arrays = [world.take().pixels, world.take().pixels, world.ask("keeper", GetArray(size=MIB))]

    assert [isinstance(array.base, bytes) for array in arrays] == [False] * 3


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_child_and_its_parent_see_no_write_of_each_other(world) -> None:
    world.ask("keeper", filled(7))
    kept = world.take().pixels
    scribble(kept, [0])
    reading, writing = os.pipe()
    child = os.fork()
    if not child:
        os.read(reading, 1)
        scribble(kept, [-1])
        os._exit(0 if kept[[0, 1, 70_000, -1]].tolist() == [8, 7, 7, 8] else 1)

    scribble(kept, [1, 70_000])
    os.write(writing, b"x")

    assert os.waitpid(child, 0)[1] == 0
    assert kept[[0, 1, 70_000, -1]].tolist() == [8, 8, 8, 7]
    os.close(reading)
    os.close(writing)


# --- the size of the pool
@pytest.mark.parametrize(("limit", "value"), [("POOL_BYTES", 3 * MIB), ("BLOCKS_MAX", 3)])
def test_when_the_pool_is_used_up_messages_take_the_socket(
    limit: str, value: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(block_pool, limit, value)
    world = World()

    for number in range(5):
        world.ask("keeper", filled(number))

    assert [set(each.pixels.tobytes()) for each in got(world.kernels["keeper"])] == [{number} for number in range(5)]
    assert (blocks_in(world.pool), world.memories["keeper"].socket_bytes) == (3, 2 * MIB)


def test_an_idle_pool_is_freed_on_both_sides_and_a_kept_array_needs_no_descriptor() -> None:
    def mapped() -> int:
        return Path("/proc/self/maps").read_text().count("memfd:zactor")

    world = World()
    for memory in world.memories.values():
        memory.wait(block_pool.IDLE_LOOKS_MAX)
    gc.collect()
    before = descriptors(), mapped()
    for number in range(10):
        world.ask("keeper", filled(number))
    assert descriptors() == before[0] + 10  # the sender's

    world.drop()
    for memory in world.memories.values():
        memory.wait(block_pool.IDLE_LOOKS_MAX)

    assert (descriptors(), mapped()) == before
    assert not any(memory.timers for memory in world.memories.values())


def test_a_container_gives_the_pool_an_eighth_of_its_memory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shared_memory, "_CGROUPS", tmp_path)
    (tmp_path / "memory").mkdir()
    (tmp_path / "memory/memory.limit_in_bytes").write_text(f"{16 * MIB}\n")
    (tmp_path / "memory.max").write_text("max\n")
    pool = BlockPool(lambda *_values: None)

    assert [pool.lend(["a"], MIB) is not None for _ in range(3)] == [True, True, False]


def test_memory_that_the_system_refuses_costs_no_message(world) -> None:
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    assert signal.getsignal(signal.SIGXFSZ) == signal.SIG_IGN

    resource.setrlimit(resource.RLIMIT_FSIZE, (MIB, limits[1]))
    try:
        answer = world.ask("keeper", filled(1, 2 * MIB))
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)

    assert answer == digest(filled(1, 2 * MIB))
    assert world.memories["keeper"].socket_bytes == 2 * MIB


# --- what a receiver can do with a descriptor
def test_a_receiver_sees_only_what_was_sent_to_it() -> None:
    world = World("a", "b")
    for memory in world.memories.values():
        memory.remembers = True

    for number in range(1, 9):
        name = world.names[number % 2]
        world.ask(name, filled(number))
        world.drop(name)

        for parity, reader in enumerate(world.names):
            values = {block.view[1000] for block in world.memories[reader].seen.values()}
            assert all(value % 2 == parity for value in values)


F_ADD_SEALS = 1033
F_SEAL_WRITE = 0x8


def test_a_receiver_cannot_write_or_shrink_a_block(monkeypatch) -> None:
    for module in (os, fcntl):
        for name in dir(module):
            if "SEAL" in name or name.startswith(("MFD_", "memfd_")):
                monkeypatch.delattr(module, name)  # as in the Python of conda-forge
    world = World()
    world.memories["keeper"].remembers = True
    world.ask("keeper", filled(7))
    (block,) = world.memories["keeper"].seen.values()
    descriptor = os.open(f"/proc/self/fd/{block.fileno()}", os.O_RDWR)

    for attempt in (
        lambda: os.pwrite(descriptor, b"x", 1000),
        lambda: os.ftruncate(descriptor, 0),
        lambda: mmap.mmap(descriptor, MIB),
        lambda: fcntl.fcntl(descriptor, F_ADD_SEALS, F_SEAL_WRITE),
    ):
        with pytest.raises(PermissionError):
            attempt()
    with pytest.raises(ValueError, match="WRITEABLE"):
        world.take().pixels.flags.writeable = True
    os.close(descriptor)


def test_memory_that_could_shrink_is_not_mapped() -> None:
    descriptor = libc.call("memfd_create", b"test", 0)
    os.write(descriptor, bytes(4096))
    borrowed = BorrowedBlocks(lambda *_values: None)

    borrowed.add(descriptor)

    assert borrowed.read(bytes(16), lambda _is_reusable: None) is None


# --- who gets none
def test_a_way_that_drops_descriptors_carries_all_by_the_socket() -> None:
    world = World(drops=True)

    assert [world.ask("keeper", filled(number)) for number in range(3)] == [digest(filled(n)) for n in range(3)]

    assert (world.pool.size, world.kernels["keeper"].peers.rejections) == (0, {})


def test_a_descriptor_that_gets_lost_later_is_an_error_and_the_next_session_takes_the_socket(world) -> None:
    world.memories["keeper"].drops = True

    with pytest.raises(ConnectionLost):
        world.ask("keeper", filled(1, 2 * MIB))

    assert world.kernels["keeper"].peers.rejections == {"bad shared message": 1}
    assert [world.ask("keeper", filled(number)) for number in range(3)] == [digest(filled(n)) for n in range(3)]


@pytest.mark.parametrize(("client", "is_shared"), [("plain", True), ("with a key", False), ("far", False)])
def test_a_client_with_a_key_gets_no_block(client: str, is_shared: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Rights, "objection", lambda *_values: "")
    world = World()
    kernel = world.virtual.add("@client")
    memory = Memory(kernel)
    memory.remembers = True
    world.memories["keeper"].reaches = lambda _process: client != "far"
    world.virtual.publish()
    outside: Any = world.virtual.outside("@client")
    world.virtual.result(outside.ask(outside.to("keeper"), GetArray(size=8)))
    if client == "with a key":
        world.kernels["keeper"].peers.links["@client"].rights = Rights("report")

    for _ in range(3):
        assert len(world.virtual.result(outside.ask(outside.to("keeper"), GetArray(size=MIB)))) == MIB

    assert bool(memory.seen) == is_shared


@pytest.mark.parametrize("body", [None, SharedHead(bytes(16), [1], [0], b"x"), SharedHead(bytes(17))])
def test_a_bad_shared_letter_ends_its_session_alone(world, body: Any) -> None:
    program = welcomed_client(world.virtual, world.kernels["keeper"])

    program.letter(SHARED, "", body, lane=BULK)

    assert world.kernels["keeper"].peers.rejections == {"bad shared message": 1}
    assert "@raw" not in world.kernels["keeper"].peers.links


@pytest.mark.parametrize(
    ("sizes", "checksums", "rights", "is_taken"),
    [([64], [0], None, True), ([64], [0], Rights("ada"), False)]
    + [(sizes, checksums, None, False) for sizes, checksums in (([65], [0]), ([64], []), ([], []))],
)
def test_a_shared_message_must_fit_its_block_and_come_without_a_key(sizes, checksums, rights, is_taken) -> None:
    virtual = Virtual()
    kernel = virtual.add("back")
    Memory(kernel).borrowed.read = lambda _block_id, _on_gone: memoryview(bytes(128))
    kernel.hooks.rights_of = lambda _source: rights
    program = welcomed_client(virtual, kernel)

    program.letter(SHARED, "", SharedHead(bytes(16), sizes, checksums, content_of("x", None, 1)), lane=BULK)

    assert (kernel.received, kernel.peers.rejections) == ((1, {}) if is_taken else (0, {"bad shared message": 1}))
