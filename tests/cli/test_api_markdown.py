"""Docstrings become Markdown."""

from zactor.cli.api_markdown import _blocks


def test_an_example_is_a_block_of_code_without_its_title():
    assert list(_blocks("Adds.\n\nExample:\n    add(1)")) == ["Adds.", "```python\nadd(1)\n```"]
