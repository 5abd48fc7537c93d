"""An unpickled array, as from `multiprocessing`, has `bytes` as its base, and yet can be written."""

from __future__ import annotations

import pickle

import numpy as np

from zactor.values.arrays.array_pieces import ArrayPiece
from zactor.values.arrays.arrays import received


def test_an_unpickled_array_is_copied_when_it_is_sent() -> None:
    array = pickle.loads(pickle.dumps(np.ones(20_000), protocol=4))
    within_a_process = received(array)
    for_a_socket = ArrayPiece({0: array}, array.nbytes).copied()

    array[:] = 99

    assert (within_a_process == 1).all()
    assert (np.frombuffer(for_a_socket) == 1).all()
