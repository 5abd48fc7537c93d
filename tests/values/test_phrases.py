"""Counts, lists and long texts read the same in all of zactor's output."""

from zactor.values.texts.phrases import counted, cut_after, first_few, plural, shortened


def test_only_a_count_of_one_is_singular():
    assert [counted(count, "file") for count in (0, 1, 2, 1200)] == ["0 files", "1 file", "2 files", "1,200 files"]
    assert [plural(count, "copy is", "copies are") for count in (1, 2)] == ["copy is", "copies are"]


def test_a_list_counts_the_names_that_it_leaves_out():
    assert first_few([], 2) == ""
    assert first_few(["a", "b"], 2) == "a, b"
    assert first_few(["a", "b", "c"], 2) == "a, b and 1 more"


def test_a_text_gets_dots_only_if_it_was_cut():
    assert [shortened(text, 6) for text in ("abcdef", "abcdefg")] == ["abcdef", "abc..."]
    assert [cut_after(text, 6) for text in ("abcdef", "abcdefg")] == ["abcdef", "abcdef..."]
