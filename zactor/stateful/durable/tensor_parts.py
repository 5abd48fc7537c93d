"""Takes a `Parameter` or a sparse tensor apart into plain tensors, which can be stored, and puts it together again."""

from __future__ import annotations

import sys
from typing import Any, TypeAlias

from zactor.values.arrays import tensors
from zactor.values.types.shapes import is_tensor

TensorParts: TypeAlias = dict[str, Any]
"""The stored form: `layout`, `shape`, `is_coalesced`, and in `tensors` the indices, if any, and then the values."""

_READERS = {
    "strided": ("detach",),
    "sparse_coo": ("_indices", "_values"),  # `indices` and `values` refuse a tensor that is not coalesced
    "sparse_csr": ("crow_indices", "col_indices", "values"),
    "sparse_bsr": ("crow_indices", "col_indices", "values"),
    "sparse_csc": ("ccol_indices", "row_indices", "values"),
    "sparse_bsc": ("ccol_indices", "row_indices", "values"),
}
"""The methods that return the parts of a tensor, by layout."""


def parts_of(tensor: Any) -> TensorParts | None:
    """Return the parts of a tensor, which share its memory. Return None if they cannot be stored, as on a GPU."""
    layout = str(tensor.layout).removeprefix("torch.") if is_tensor(tensor) else ""
    if layout not in _READERS or (layout != "strided" and tensor.requires_grad):
        return None
    found = [getattr(tensor, reader)() for reader in _READERS[layout]]
    if not all(map(tensors.is_plain, found)):
        return None
    is_coalesced = tensor.is_sparse and tensor.is_coalesced()
    return {"layout": layout, "shape": list(tensor.shape), "is_coalesced": is_coalesced, "tensors": found}


def copy_of(parts: TensorParts) -> TensorParts:
    """Return equal parts with memory of their own."""
    return parts | {"tensors": [each.clone() for each in parts["tensors"]]}


def size_of(parts: TensorParts) -> int:
    """Return the bytes of the indices and the values."""
    return sum(each.nbytes for each in parts["tensors"])


def tensor_from(parts: TensorParts) -> Any:
    """Return a new tensor with the layout and the values of these parts. It needs no gradients."""
    torch = sys.modules["torch"]
    found = copy_of(parts)["tensors"]
    if parts["layout"] == "strided":
        return found[0]
    if parts["layout"] == "sparse_coo":
        is_coalesced = parts["is_coalesced"]
        return torch.sparse_coo_tensor(*found, parts["shape"], is_coalesced=is_coalesced, check_invariants=False)
    layout = getattr(torch, parts["layout"])
    return torch.sparse_compressed_tensor(*found, parts["shape"], layout=layout, check_invariants=False)
