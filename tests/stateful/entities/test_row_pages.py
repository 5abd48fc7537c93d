"""The pages in which an export or a check reads the rows of a shard."""

from types import SimpleNamespace

from zactor.stateful.entities import rows
from zactor.stateful.entities.operating import ShardOperating


def test_an_entity_that_the_scan_has_cut_is_left_whole_to_the_next_page():
    first, cut = rows.head_of("a"), rows.head_of("b")
    found = [(first, b"1"), (first + b"x", b"2"), (cut, b"3"), (cut + b"x", b"4")]
    shard = SimpleNamespace(scan=lambda *_: (found, cut + b"y"))
    operating = SimpleNamespace(_shard=shard, _page=lambda whole, start: (whole, start))

    assert ShardOperating._read_to(operating, first, rows.END, b"") == (found[:2], cut)
