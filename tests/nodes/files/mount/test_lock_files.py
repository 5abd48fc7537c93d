"""Lock files as programs use them: made and removed by many, emptied before the lock, and closed late."""

from __future__ import annotations

import asyncio
import errno
import itertools
import os

import pytest

from nodes.files.mount import locking
from nodes.files.operations import LOCK_END, FileLock
from tests.nodes.files.mount.mounts import APPEND, EXCLUSIVE, NEW, close, errno_of, read, with_mounts, write, written

pytestmark = pytest.mark.costly

SHARED = os.O_RDWR | os.O_CREAT
OWNER = 1 << 60  # which the kernel gives to one descriptor after the other


@pytest.fixture(autouse=True)
def _refuse_at_once(monkeypatch):
    monkeypatch.setattr(locking, "RELEASE_S", 0.0)


# --- a late release
@pytest.mark.parametrize("is_flock", [True, False], ids=["flock", "ofd"])
@pytest.mark.parametrize("order", ["lock first", "at once"])
@pytest.mark.parametrize("is_local", [False, True])
@with_mounts
async def test_the_late_release_of_a_descriptor_leaves_the_lock_of_the_next_one(m, is_flock, order, is_local):
    mount = m.mount(has_local_locks=is_local)
    rival = mount if is_local else m.b
    lock = FileLock(OWNER, "exclusive", is_flock=is_flock, process=1)
    wanted = FileLock(5, "shared", is_flock=is_flock)
    earlier = await mount.open("/lock", SHARED)
    theirs = await rival.open("/lock", SHARED)
    await mount.locks.set(earlier, lock)
    await mount.flush(earlier)
    later = await mount.open("/lock", SHARED)

    if order == "lock first":
        await mount.locks.set(later, lock)
        await mount.release(earlier)
    else:
        await asyncio.gather(mount.locks.set(later, lock), mount.release(earlier))

    assert await errno_of(rival.locks.set(theirs, wanted)) == errno.EAGAIN
    await close(mount, later)
    await rival.locks.set(theirs, wanted)
    await mount.close()


@with_mounts
async def test_a_late_release_gives_up_just_the_bytes_that_the_next_descriptor_has_not_locked(m):
    earlier = await m.a.open("/lock", SHARED)
    await m.a.locks.set(earlier, FileLock(OWNER, "exclusive", 0, LOCK_END))
    await m.a.flush(earlier)
    later = await m.a.open("/lock", SHARED)
    for kind, start, end in (("shared", 20, 29), ("exclusive", 1, 9), ("none", 5, 9)):
        await m.a.locks.set(later, FileLock(OWNER, kind, start, end))

    await m.a.release(earlier)

    held = sorted((lock.start, lock.end, lock.kind) for _, lock in m.cluster.namespace.locks.all())
    assert held == [(1, 4, "exclusive"), (20, 29, "shared")]


@with_mounts
async def test_two_late_releases_at_once_leave_no_lock(m):
    handles = [await m.a.open("/lock", SHARED) for _ in range(2)]
    for handle, is_flock in itertools.product(handles, (True, False)):
        await m.a.locks.set(handle, FileLock(OWNER, "exclusive", is_flock=is_flock))

    async with m.a.files.descriptors[handles[0]].file.lock:  # as during a store
        releases = asyncio.gather(*map(m.a.release, handles))
        await asyncio.sleep(0)
    await releases

    assert not m.cluster.namespace.locks


# --- who does not get the lock
async def holding(m) -> int:
    """Return a descriptor of mount `a` that has the lock, and has stored a line."""
    await m.files.put(b"former pid", "/lock")
    holder = await m.a.open("/lock", NEW)
    await m.a.lock(holder, "exclusive")
    await m.a.write(holder, b"pid", 0)
    await m.a.sync(holder)
    return holder


@pytest.mark.parametrize("where", ["a", "b"])
@pytest.mark.parametrize("end", ["refused", "interrupted"])
@with_mounts
async def test_programs_that_do_not_get_the_lock_do_not_empty_the_file(m, where, end):
    holder = await holding(m)
    mount = getattr(m, where)
    reader = await mount.open("/lock", os.O_RDONLY)
    losers = [await mount.open("/lock", NEW, thread=thread) for thread in (10, 20)]
    for loser in losers:
        lock = FileLock(loser, "exclusive", is_flock=True)
        await errno_of(mount.locks.set(loser, lock, None if end == "refused" else lambda: True))
    for loser in losers:
        await close(mount, loser)

    assert await m.files.read("/lock") == await mount.read(reader, 0, 9) == b"pid"
    assert mount.files.descriptors[reader].node in mount.refreshed
    await m.a.write(holder, b" more", 3)
    await close(m.a, holder)
    assert (await m.stored(), m.said) == ({"lock": b"pid more"}, [])


@pytest.mark.parametrize("where", ["a", "b"])
@with_mounts
async def test_two_shells_that_are_about_to_ask_for_the_lock_do_not_empty_the_file(m, where):
    mount = getattr(m, where)
    await holding(m)
    m.holders = {10, 20}

    for thread in m.holders:
        await mount.flush(await mount.open("/lock", NEW, thread=thread), thread)

    assert await m.stored() == {"lock": b"pid"}


@with_mounts
async def test_a_program_that_does_not_get_the_lock_discards_no_changes_of_others(m):
    holder = await holding(m)
    loser = await m.a.open("/lock", NEW)
    await errno_of(m.a.lock(loser, "exclusive"))
    await m.a.write(holder, b"new", 0)

    await close(m.a, loser)
    await close(m.a, holder)

    assert await m.stored() == {"lock": b"new"}


@pytest.mark.parametrize("then", ["gets it", "writes", "cuts"])
@with_mounts
async def test_a_program_that_goes_on_after_a_refusal_has_emptied_the_file(m, then):
    holder = await holding(m)
    second = await m.b.open("/lock", NEW)
    await errno_of(m.b.lock(second, "exclusive"))
    await m.b.flush(second)
    await close(m.a, holder)

    if then == "gets it":
        await m.b.lock(second, "exclusive")
    else:
        await (m.b.write(second, b"x", 0) if then == "writes" else m.b.truncate_open(second, 0))
    await close(m.b, second)

    assert await m.stored() == {"lock": b"x" if then == "writes" else b""}


@pytest.mark.parametrize(
    ("theirs", "held", "is_stored"),
    [(b"", "exclusive", True), (b"other", "exclusive", False), (b"", "shared", False), (b"", "none", False)],
)
@with_mounts
async def test_a_holder_stores_over_a_version_only_if_that_is_empty(m, theirs, held, is_stored):
    holder = await holding(m)
    await m.a.lock(holder, held)
    await write(m.b, "/lock", theirs)
    await m.a.write(holder, b" more", 3)

    if is_stored:
        await close(m.a, holder)
    else:
        assert await errno_of(close(m.a, holder)) == errno.ESTALE
    assert await m.stored() == {"lock": b"pid more" if is_stored else theirs}


@with_mounts
async def test_a_holder_may_write_by_another_descriptor_after_a_stranger_has_emptied_the_file(m):
    await m.files.put(b"former pid", "/lock")
    holder = await m.a.open("/lock", NEW)
    await m.a.lock(holder, "exclusive")
    await write(m.b, "/lock", b"")
    await write(m.a, "/lock", b"pid")

    await close(m.a, holder)

    assert (await m.stored(), m.said) == ({"lock": b"pid"}, [])


# --- `O_CREAT`
@pytest.mark.parametrize("flags", [SHARED, os.O_RDONLY | os.O_CREAT, APPEND, APPEND | os.O_TRUNC])
@pytest.mark.parametrize("cache_s", [0.0, 60.0])
@with_mounts
async def test_o_creat_succeeds_although_others_remove_and_make_the_file_after_each_lookup(m, flags, cache_s):
    mount = m.mount(cache_s=cache_s)
    await m.files.create("/lock")
    mount.after_lookup = lambda: m.files.remove("/lock")
    mount.after_miss = lambda: m.files.put(b"theirs", "/lock")

    handle = await mount.open("/lock", flags)

    theirs = await m.files.stat("/lock")
    assert await mount.id_and_size(handle) == (theirs.id, 0 if flags & os.O_TRUNC else 6)
    await mount.close()


@pytest.mark.parametrize("change", ["remove", "replace"])
@with_mounts
async def test_o_creat_succeeds_although_its_folder_was_renamed_and_then_the_file_changes(m, change):
    await m.files.put(b"pid", "/old/lock", parents=True)
    await m.a.walk("/old")
    await m.files.rename("/old", "/new")
    m.a.after_lookup = lambda: m.files.remove("/new/lock") if change == "remove" else m.files.put(b"", "/new/lock")

    assert await m.a.read(await m.a.open("/new/lock", SHARED), 0, 9) == b"pid"


@with_mounts
async def test_o_creat_succeeds_although_the_cached_folder_was_replaced_and_then_the_file_changes(m):
    mount = m.mount(cache_s=60.0)
    await m.files.mkdir("/d")
    cached = await mount.open_folder("/d")
    await m.files.remove("/d")
    await m.files.put(b"pid", "/d/lock", parents=True)
    assert await errno_of(mount.walk("lock", 7, cached)) == errno.ESTALE

    node = (await mount.walk("/d/lock", 7)).node
    await m.files.remove("/d/lock")

    assert await mount.read(await mount.files.open(node, os.O_RDWR, 7), 0, 9) == b"pid"
    await mount.close()


@pytest.mark.parametrize("first", ["same folder", "other folder", "open"])
@with_mounts
async def test_a_folder_that_is_gone_in_the_second_attempt_is_missing_and_not_stale(m, first):
    mount = m.mount(cache_s=60.0)
    await m.files.mkdir("/d")
    await m.files.create("/d/lock")
    folder = await mount.open_folder("/d")
    node = (await mount.walk("/d/lock")).node
    await m.files.remove("/d/lock")
    await m.files.remove("/d")
    call = mount.files.open(node, os.O_RDWR, 7) if first == "open" else mount.walk("other", 7, folder)
    assert await errno_of(call) == errno.ESTALE
    if first == "other folder":
        await m.files.mkdir("/d")
        folder = (await mount.walk("/d", 7)).node
        await m.files.remove("/d")

    assert await errno_of(mount.walk("other", 7, folder)) == errno.ENOENT
    assert await errno_of(mount.walk("other", 7, folder)) == errno.ESTALE, "the next call has two attempts again"


@with_mounts
async def test_a_stat_that_was_sent_back_holds_only_its_own_file(m):
    for name in ("f", "g"):
        await m.files.put(b"old", f"/old/{name}", parents=True)
    await m.a.walk("/old")
    await m.files.rename("/old", "/new")
    await m.a.status("/new/f")
    assert len(m.a.files.all_open()) == 1

    await m.a.status("/new/g")
    await m.a.status("/new/g")

    assert not m.a.files.all_open()


@with_mounts
async def test_the_second_attempt_keeps_its_file_although_another_thread_looks_up_another_name_of_it(m):
    await m.files.put(b"pid", "/lock")
    await m.files.hard_link("/lock", "/other")
    m.a.files.expect_retry(7)
    node = (await m.a.walk("/lock", 7)).node
    await m.a.walk("/other", 8)
    await write(m.b, "/lock", b"")

    assert await m.a.read(await m.a.files.open(node, os.O_RDWR, 7), 0, 9) == b"pid"


@with_mounts
async def test_o_creat_makes_the_file_if_the_one_that_was_faster_has_gone_again(m, monkeypatch):
    lookup = m.a.names.lookup
    calls = itertools.count()

    async def after_removal(*arguments, **options):
        if next(calls):
            await m.files.remove("/lock")
        return await lookup(*arguments, **options)

    monkeypatch.setattr(m.a.names, "lookup", after_removal)
    m.a.after_miss = lambda: m.files.put(b"theirs", "/lock")

    await m.a.open("/lock", SHARED)

    assert await m.stored() == {"lock": b""}


@pytest.mark.parametrize(("flags", "number"), [(SHARED, errno.EISDIR), (EXCLUSIVE, errno.EEXIST)])
@with_mounts
async def test_o_creat_fails_as_on_a_disk_if_a_folder_was_faster(m, flags, number):
    m.a.after_miss = lambda: m.files.mkdir("/lock")

    assert await errno_of(m.a.open("/lock", flags)) == number


@pytest.mark.parametrize("maker", ["client", "same mount"])
@with_mounts
async def test_the_second_attempt_holds_a_file_that_appears_between_its_two_lookups(m, maker):
    await m.files.create("/lock")
    node = (await m.a.walk("/lock", 7)).node
    await m.files.remove("/lock")
    assert await errno_of(m.a.files.open(node, os.O_RDWR, 7)) == errno.ESTALE
    assert await errno_of(m.a.walk("/lock", 7)) == errno.ENOENT  # the kernel checks the name that it knows
    if maker == "client":
        await m.files.put(b"pid", "/lock")
        node = (await m.a.walk("/lock", 7)).node
    else:
        making = await written(m.a, "/lock", b"pid")
        node = (await m.a.walk("/lock", 7)).node
        await close(m.a, making)
    await m.files.remove("/lock")

    assert await m.a.read(await m.a.files.open(node, os.O_RDWR, 7), 0, 9) == b"pid"


@with_mounts
async def test_a_second_attempt_that_has_found_nothing_does_not_give_the_next_open_an_old_version(m):
    await m.files.put(b"old", "/other")
    reader = await m.a.open("/other", os.O_RDONLY)
    await m.files.create("/lock")
    m.a.after_lookup = lambda: m.files.remove("/lock")
    assert await errno_of(m.a.open("/lock", os.O_RDWR)) == errno.ENOENT
    m.a.after_lookup = None
    await m.files.put(b"newer", "/other")

    cached = m.a.files.descriptors[reader].node
    assert await errno_of(m.a.files.open(cached, os.O_RDONLY)) == errno.ESTALE
    assert await read(m.a, "/other") == b"newer"


@with_mounts
async def test_a_new_file_is_locked_although_another_had_its_name_for_a_moment(m, monkeypatch):
    handle = await m.a.open("/lock", NEW)
    await m.files.create("/lock")
    ask = m.a.files.answers.ask

    async def after_removal(*arguments):
        await m.files.remove("/lock")
        return await ask(*arguments)

    with monkeypatch.context() as patch:
        patch.setattr(m.a.files.answers, "ask", after_removal)
        await m.a.lock(handle, "exclusive")

    assert (await m.a.fstat(handle)).stat.id == (await m.files.stat("/lock")).id
