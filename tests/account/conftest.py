"""The tests of `chaos` start processes, and so need a runtime folder of their own."""

from tests.live.conftest import runtime

__all__ = ["runtime"]
