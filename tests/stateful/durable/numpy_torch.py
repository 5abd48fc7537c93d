"""A stand-in for the parts of PyTorch that `class_tensors.py` and its tests use. The gate has no real one.

It has what that code relies on: shared memory, copies on write, and a `_version` that misses writes through `data` and
`numpy()`. Each tensor is contiguous, and a sparse one lists its zeros, too.
"""

import contextlib
import operator
import pickle
from functools import partialmethod
from types import SimpleNamespace

import numpy as np

strided, sparse_coo, sparse_csr = "torch.strided", "torch.sparse_coo", "torch.sparse_csr"
float32 = np.dtype("float32")


def _of_tensors(function):
    """Turn a function of arrays into one of tensors, whose result has new memory."""
    return lambda *values: Tensor(np.array(function(*(getattr(each, "array", each) for each in values)), float32))


class Tensor:
    is_cpu = True
    is_meta = is_nested = is_quantized = is_lazy = requires_grad = False
    layout = strided
    _version = 0

    def __init__(self, array, **facts):
        vars(self).update(facts, array=np.ascontiguousarray(array))

    def numpy(self):
        if self.is_lazy:
            self.array, self.is_lazy = self.array.copy(), False
        return self.array

    def _write(self, function, *values):
        new = _of_tensors(function)(self, *values).array
        if new.shape == self.shape:
            self.numpy()[...] = new
        else:
            self.array = new
        self._version += 1
        return self

    def clone(self, **facts):
        return Tensor(self.array.copy(), **{"layout": self.layout} | facts)

    def detach(self, **facts):
        return Tensor(self.array, **{"layout": self.layout} | facts)

    def requires_grad_(self, requires_grad=True):
        self.requires_grad = requires_grad
        return self

    def is_coalesced(self):
        assert self.is_sparse, "torch raises for other layouts"
        return True

    def untyped_storage(self):
        raise RuntimeError("there is no storage that could shrink")

    def data_ptr(self):
        return self.array.ctypes.data

    dtype, shape, ndim, nbytes, sum, item, __len__, __eq__ = (
        property(operator.attrgetter(f"array.{name}"))
        for name in ("dtype", "shape", "ndim", "nbytes", "sum", "item", "__len__", "__eq__")
    )
    __float__, __hash__ = item, object.__hash__
    data = property(lambda self: Tensor(self.numpy()), lambda self, other: setattr(self, "array", other.array))
    is_sparse = property(lambda self: self.layout == sparse_coo)
    is_contiguous = stride = staticmethod(lambda: True)
    is_conj = is_neg = staticmethod(lambda: False)
    __add__, __mul__, __matmul__ = map(_of_tensors, (np.add, np.multiply, np.matmul))
    __getitem__, expand, triu = map(_of_tensors, (operator.getitem, np.broadcast_to, np.triu))
    add_ = __iadd__ = partialmethod(_write, np.add)
    mul_ = __imul__ = partialmethod(_write, np.multiply)
    fill_ = partialmethod(_write, np.full_like)
    resize_ = partialmethod(_write, np.resize)
    t_ = partialmethod(_write, np.transpose)
    to_sparse = partialmethod(clone, layout=sparse_coo)
    to_sparse_csr = partialmethod(clone, layout=sparse_csr)
    values = _values = partialmethod(detach, layout=strided)
    _indices = crow_indices = col_indices = _of_tensors(np.zeros_like)


class Parameter(Tensor):
    def __init__(self, tensor, requires_grad=True):
        super().__init__(tensor.array, requires_grad=requires_grad)


def sparse_coo_tensor(_indices, values, _shape, **_options):
    return values.detach(layout=sparse_coo)


def sparse_compressed_tensor(_rows, _columns, values, _shape, layout, **_options):
    return values.detach(layout=layout)


def frombuffer(content, dtype):
    return Tensor(np.frombuffer(content, dtype))


def is_inference_mode_enabled():
    return False


ones, zeros, full, eye = map(_of_tensors, (np.ones, np.zeros, np.full, np.eye))
clone, save, load = Tensor.clone, pickle.dump, pickle.load
no_grad = inference_mode = contextlib.contextmanager(lambda: (yield))
_lazy_clone = operator.methodcaller("detach", is_lazy=True)
nn = SimpleNamespace(Parameter=Parameter)
_C = SimpleNamespace(_data_address=Tensor.data_ptr, _is_cow_tensor=operator.attrgetter("is_lazy"))
