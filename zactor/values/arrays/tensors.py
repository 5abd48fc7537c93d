"""Turns a tensor of PyTorch into a dtype, a shape and bytes, and back. `arrays.py` does all that arrays share with it.

zactor needs neither torch nor, for a tensor, numpy. torch is imported as any class is: when a value names it.

A tensor has no flag against writing. So a tensor is made only over bytes that nobody else holds.
"""

from __future__ import annotations

import math
import struct
import sys
from typing import Any

from zactor.system.memory import view_at, writeable_view
from zactor.values.types.classes import class_named
from zactor.values.types.shapes import is_tensor

_ORDER = "<" if sys.byteorder == "little" else ">"

_DESCRIPTIONS = {
    "bool": "|b1",
    "int8": "|i1",
    "uint8": "|u1",
    **{f"int{8 * size}": f"{_ORDER}i{size}" for size in (2, 4, 8)},
    **{f"uint{8 * size}": f"{_ORDER}u{size}" for size in (2, 4, 8)},
    **{f"float{8 * size}": f"{_ORDER}f{size}" for size in (2, 4, 8)},
    **{f"complex{8 * size}": f"{_ORDER}c{size}" for size in (8, 16)},
    **{name: name for name in ("bfloat16", "complex32")},
    **{f"float8_{name}": f"float8_{name}" for name in ("e4m3fn", "e4m3fnuz", "e5m2", "e5m2fnuz", "e8m0fnu")},
}
"""The dtype in a header, for each name in torch. It is numpy's where numpy has one, so a field can change its type."""

_NAMES = {description: name for name, description in _DESCRIPTIONS.items()}

_STRUCT_CODES = {
    "bool": "?", "int8": "b", "uint8": "B", "int16": "h", "uint16": "H", "int32": "i", "uint32": "I", "int64": "q",
    "uint64": "Q", "float16": "e", "float32": "f", "float64": "d", "bfloat16": "H",
}  # fmt: skip


def objection(tensor: Any) -> str:
    """Return why a tensor would not come back from its header and bytes, with the calls that make it fit; or ""."""
    torch = sys.modules["torch"]
    if tensor.is_meta:
        return "a tensor on the device meta has no values: give it some, as by load_state_dict(..., assign=True)"
    if tensor.is_nested:
        return "a nested tensor has no one shape: declare a list of tensors, and write list(tensor.unbind())"
    if lacks_memory(tensor):
        return "a tensor whose storage was freed or has shrunk has lost its values: send a .clone() from before"
    found = []
    is_parameter = isinstance(tensor, torch.nn.Parameter)
    if tensor.requires_grad or is_parameter:
        found.append(("needs gradients" if tensor.requires_grad else "is a Parameter", ".detach()"))
    if not tensor.is_cpu:
        found.append((f"is on the device {tensor.device}", ".cpu()"))
    if tensor.layout is not torch.strided:
        found.append((f"has the layout {tensor.layout}", ".to_dense()"))
    if tensor.is_quantized:
        found.append(("is quantized", ".dequantize()"))
    elif _name_of(tensor) not in _DESCRIPTIONS:
        found.append((f"has the dtype {tensor.dtype}", ".view(torch.uint8)"))
    if tensor.__class__ is not torch.Tensor and not is_parameter:
        found.append((f"is a {type(tensor).__name__}", ".as_subclass(torch.Tensor)"))
    if not found:
        return ""
    reasons, calls = zip(*found, strict=True)
    return f"a tensor that {' and '.join(reasons)} would not come back: write tensor{''.join(calls)}"


def lacks_memory(tensor: Any) -> bool:
    """Return whether a tensor reaches beyond its storage, as after FSDP has freed that by `resize_(0)`.

    torch does not check this. To read such a tensor gives other memory of the process, or ends the process.
    """
    try:
        size = tensor.untyped_storage().nbytes()
        if tensor.is_contiguous():
            count = tensor.numel()
        else:
            count = 1 + sum((length - 1) * step for length, step in zip(tensor.shape, tensor.stride(), strict=True))
        return bool(count and (tensor.storage_offset() + count) * tensor.itemsize > size)
    except RuntimeError:  # a sparse or a nested tensor has no one storage with strides
        return False


def is_plain(value: Any) -> bool:
    """Return whether a value is a tensor that would come back from its header and bytes."""
    return is_tensor(value) and not objection(value)


def header_of(tensor: Any) -> dict[str, Any]:
    """Return the dtype and the shape of a plain tensor."""
    return {"dtype": _DESCRIPTIONS[_name_of(tensor)], "shape": tuple(tensor.shape)}


def view_of(tensor: Any) -> memoryview:
    """Return the bytes of a plain tensor in C order. They are the tensor's own, if it has them in that order."""
    if not _has_own_order(tensor):
        target = memoryview(bytearray(tensor.nbytes))
        write_into(target, tensor)
        return target
    return view_at(tensor.data_ptr(), tensor.nbytes, tensor)


def write_into(target: memoryview, tensor: Any) -> None:
    """Copy the bytes of a plain tensor, in C order, to a `target` of their size. Other threads run meanwhile."""
    import ctypes

    if not len(target):
        return
    if _has_own_order(tensor):  # `copy_` would wake the threads of torch, which then spin for further work
        ctypes.memmove(ctypes.byref(ctypes.c_char.from_buffer(target)), tensor.data_ptr(), len(target))
    else:
        sys.modules["torch"].frombuffer(target, dtype=tensor.dtype).view(tensor.shape).copy_(tensor)


def tensor_of(description: Any, shape: tuple[int, ...], content: bytes | memoryview) -> Any:
    """Make a tensor over bytes that nobody else holds, without a copy. Raises ValueError if the three do not fit."""
    if class_named("torch", "Tensor") is None:
        raise ValueError("received a tensor, but torch is not loaded: install it, and import it in the actor's file")
    torch = sys.modules["torch"]
    dtype = getattr(torch, _NAMES.get(description, ""), None) if isinstance(description, str) else None
    if dtype is None:
        raise ValueError(f"a tensor of torch {torch.__version__} cannot have the dtype {description!r:.60}")
    if (size := math.prod(shape) * dtype.itemsize) != len(content):
        raise ValueError(f"a tensor of {dtype} with the shape {shape} has {size} bytes, and {len(content)} came")
    if torch.is_inference_mode_enabled():  # the sender's mode, or another handler's: its tensors cannot be written
        with torch.inference_mode(False):
            return tensor_of(description, shape, content)
    try:
        if not size:
            return torch.empty(shape, dtype=dtype, device="cpu")
        return torch.frombuffer(writeable_view(content), dtype=dtype).resize_(shape)  # `view` would forbid `detach_`
    except (RuntimeError, TypeError):
        raise ValueError(f"a tensor cannot have the shape {shape}") from None


def from_lists(plain: list[Any]) -> Any:
    """Make a tensor from nested lists from outside, with the dtype that `torch.tensor` gives. Raises ValueError."""
    torch = sys.modules["torch"]
    try:
        with torch.inference_mode(False):
            tensor = torch.tensor(plain, device="cpu")
        if tensor.isinf().any() and not tensor.isinf().equal(torch.tensor(plain, dtype=torch.float64).isinf()):
            raise ValueError(f"a number is beyond {tensor.dtype}")
    except (ValueError, TypeError, RuntimeError, ArithmeticError) as problem:
        raise ValueError(f"this is no tensor, whose lists have equal lengths and only numbers: {problem}") from None
    return tensor


def for_people(header: dict[str, Any], content: bytes | memoryview) -> Any:
    """Return a tensor as nested lists, without any library. For a rare dtype, return its header and its bytes."""
    name = _NAMES.get(header["dtype"], "")
    code = _STRUCT_CODES.get(name)
    shape = header["shape"]
    if code is None:
        return {"dtype": name or header["dtype"], "shape": shape, "data": bytes(content)}
    count = math.prod(shape)
    if not count:
        return []
    items: list[Any] = list(struct.unpack(f"={count}{code}", content))
    if name == "bfloat16":  # the upper half of a float32
        items = list(struct.unpack(f"={count}f", struct.pack(f"={count}I", *(item << 16 for item in items))))
    for length in reversed(shape):
        items = [items[start : start + length] for start in range(0, len(items), length)]
    return items[0]


def _name_of(tensor: Any) -> str:
    return str(tensor.dtype).removeprefix("torch.")


def _has_own_order(tensor: Any) -> bool:
    """Return whether a tensor's memory has its values in C order. `conj()` only sets a flag, and so does its `imag`."""
    return bool(tensor.is_contiguous() and not tensor.is_conj() and not tensor.is_neg() and tensor.data_ptr())
