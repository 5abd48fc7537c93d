"""The pool of shared memory keeps its bound, and frees only blocks that nobody reads."""

import mmap

import pytest

from zactor.live.net import block_pool, shared_memory


@pytest.mark.linux
def test_a_pool_fills_its_share_of_a_container_and_keeps_a_block_until_its_last_reader_returns_it(monkeypatch):
    monkeypatch.setattr(block_pool.shared_memory, "memory_limit_bytes", lambda: block_pool.LIMIT_SHARE * mmap.PAGESIZE)
    monkeypatch.setattr(block_pool, "BLOCKS_MAX", 3)  # with a page for each head, two small blocks fit
    looks = []
    pool = block_pool.BlockPool(lambda _seconds, look: looks.append(look))
    held, idle = pool.lend("ab", 1), pool.lend("c", 1)
    for reader, block_id in (("a", held.id), ("a", b"unknown"), ("c", held.id)):
        pool.take_back(reader, block_id, is_reusable=reader == "a")
    pool.forget("d")
    assert (pool.lend("ab", 1), looks) == (None, [])
    for _ in range(2):
        pool.take_back("c", (idle if idle.loans else pool.lend("c", 1)).id, is_reusable=True)
    pages = [(look(), pool.size // mmap.PAGESIZE)[1] for look in looks]
    assert pages == [4, 4, 4, 4, 2]


def test_only_the_newest_borrowed_blocks_are_kept_and_a_copy_is_returned_at_once(monkeypatch):
    monkeypatch.setattr(shared_memory, "MAPPINGS_MAX", 2)
    blocks, returned = shared_memory.BorrowedBlocks(lambda *_: None), []
    for block_id in (b"a", b"b", b"c"):
        blocks.add_copy(bytearray(block_id))
    assert [blocks.read(each, returned.append) for each in (b"a", b"b", b"c")] == [None, b"b", b"c"]
    assert returned == [True, True]
