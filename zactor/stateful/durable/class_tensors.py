"""A tensor in the body of a durable class is a constant until the actor assigns or changes it.

A list in the body is a default, which each object stores. That would be wrong for a tensor: it is often the weights of
a model, which are too large to store, and which new code must be able to replace. But all objects would see a change in
place if they simply shared the tensor. So an object borrows a copy for each call of its code. A copy that is unchanged
afterwards is taken away again. A copy that was changed stays, and is stored as any other attribute.

Values are compared, since torch does not count a write through `.data` or `.numpy()`.

A `Parameter` or a sparse tensor cannot be stored as it is. So an object that has changed one keeps its plain parts,
under another name (`_PartsLoan`). A tensor that fits neither way stays shared, and a change of it only warns: a program
that loads its weights in place gives right results, and must not fail.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Container, Iterable
from typing import Any, NamedTuple

from zactor.kernel.cell import Cell
from zactor.stateful.durable.attributes import STATE_SIZE_MAX
from zactor.stateful.durable.tensor_parts import TensorParts, copy_of, parts_of, size_of, tensor_from
from zactor.values.arrays import tensors
from zactor.values.types.comparing import same

LENT_SIZE_MAX = 64 << 20
"""The bytes of the largest tensor that is lent. A larger one is shared, since a lent one takes its memory twice."""

PARTS_SUFFIX = "__parts"
"""The end of the name of the attribute in which an object stores a changed `Parameter` or sparse tensor."""


class _Original(NamedTuple):
    """A large tensor of the class, the count of its changes in place, and a `clone` of it from that time."""

    tensor: Any
    version: int
    clone: Any


class _PartsLoan:
    """Gives an object its own values of a `Parameter` or a sparse tensor, until `end`. `own` has its attributes.

    An optimizer or a module in the class may refer to a `Parameter`, and would not train a copy. So a dense tensor
    stays the same object, and only its `data` is exchanged. That happens only for objects that change it.
    """

    def __init__(self, own: dict[str, Any], name: str, constant: Any) -> None:
        self._own = own
        self._name = name
        stored = own.get(name + PARTS_SUFFIX)
        original = parts_of(constant)
        self._before: TensorParts | None = stored or original
        self._class_data = None  # the values that the tensor of the class gets back, if it is lent itself
        assert self._before is not None, "the object or the class has parts"
        if original is None or {original["layout"], self._before["layout"]} != {"strided"}:
            self._tensor = tensor_from(self._before)
        elif stored is None:
            self._tensor = constant
            self._class_data = constant.data.clone()
            self._before = parts_of(self._class_data)
        else:
            self._tensor = constant
            self._class_data = constant.data
            constant.data = tensor_from(stored)
        self._is_exchanged = stored is not None
        own[name] = self._tensor

    def end(self) -> None:
        """Keep the changes in the object, and give the tensor of the class its values back."""
        own = self._own
        after = parts_of(self._tensor.detach())
        is_changed = not same(after, self._before)
        if own.get(self._name) is not self._tensor:  # it was assigned or deleted
            own.pop(self._name + PARTS_SUFFIX, None)
        elif after is not None:  # else the tensor stays an attribute, which the commit refuses
            del own[self._name]
            if is_changed:
                own[self._name + PARTS_SUFFIX] = copy_of(after)
        if self._class_data is not None and (is_changed or self._is_exchanged):
            self._tensor.data = self._class_data


class ClassTensors:
    """The tensors in the body of one durable class. The class is asked each time, since a program may replace one."""

    def __init__(self, kind: type, names: Iterable[str]) -> None:
        self._kind = kind
        self._names = tuple(names)
        self._originals: dict[str, _Original] = {}
        self._warned: set[str] = set()

    def storable_names(self) -> list[str]:
        """Return the names of the tensors that fit into the state of an object."""
        found = self._present()
        return [name for name, each in found.items() if tensors.is_plain(each) and each.nbytes <= STATE_SIZE_MAX]

    def copies(self) -> dict[str, Any]:
        """Return a copy of each tensor that is not shared, by name."""
        found = self._present()
        others = {name: _copy_in_its_form(tensor) for name, tensor in found.items() if _is_stored_in_parts(tensor)}
        return self._plain_copies(found) | others

    def _plain_copies(self, found: dict[str, Any]) -> dict[str, Any]:
        return {
            name: self._copy(name, tensor)
            for name, tensor in found.items()
            if tensors.is_plain(tensor) and tensor.nbytes <= LENT_SIZE_MAX
        }

    def call(self, cell: Cell, function: Callable[..., object], actor: Any, *values: object) -> object:
        """Call the code of an object, which has its own copies of the tensors meanwhile."""
        own = vars(actor)
        loans = [
            _PartsLoan(own, name, tensor)
            for name, tensor in self._present(without=own).items()
            if name + PARTS_SUFFIX in own or _is_stored_in_parts(tensor)
        ]
        constants = self._present(without=own)
        versions = {name: _version_of(tensor) for name, tensor in constants.items()}
        lent = self._plain_copies(constants)
        own.update(lent)
        try:
            return function(actor, *values)
        finally:
            for loan in reversed(loans):
                loan.end()
            for name, tensor in constants.items():
                is_class_changed = _version_of(tensor) != versions[name]
                if name in lent and own.get(name) is lent[name]:
                    # After a write to the tensor of the class itself, an unused copy differs from it, too.
                    is_outdated = is_class_changed and not _version_of(lent[name])
                    if is_outdated or self._is_unchanged(name, lent[name], tensor):
                        del own[name]
                elif name not in lent and is_class_changed:
                    self._warn(cell, name, tensor)

    def _present(self, without: Container[str] = ()) -> dict[str, Any]:
        return {name: getattr(self._kind, name, None) for name in self._names if name not in without}

    def _copy(self, name: str, tensor: Any) -> Any:
        """Copy a tensor. The copy of a large one gets its own memory only at the first write, if torch can do that."""
        torch = sys.modules["torch"]
        if tensor.nbytes <= STATE_SIZE_MAX or not hasattr(torch._C, "_data_address"):
            return tensor.clone()
        original = self._originals.get(name)
        if original is None or original.tensor is not tensor or original.version != _version_of(tensor):
            # Not the tensor itself: a write to the lazy clone of a tensor from `torch.load` ends the process.
            original = self._originals[name] = _Original(tensor, _version_of(tensor), tensor.clone())
        return torch._lazy_clone(original.clone)

    def _is_unchanged(self, name: str, copy: Any, tensor: Any) -> bool:
        if (copy.dtype, copy.shape) != (tensor.dtype, tensor.shape):
            return False
        if name in self._originals and _share_memory(copy, self._originals[name].clone):
            return True
        copy = copy.detach()  # the handler may have asked for its gradient
        # A `bytearray` compares by `memcmp`, and two views compare item by item.
        return tensors.is_plain(copy) and bytearray(tensors.view_of(copy)) == tensors.view_of(tensor)

    def _warn(self, cell: Cell, name: str, tensor: Any) -> None:
        if name in self._warned:
            return
        self._warned.add(name)
        parts = parts_of(tensor)
        size = 0 if parts is None else size_of(parts)
        fields = {
            "attribute": f"{self._kind.__name__}.{name}",
            "because": f"a tensor of {size:,} bytes is too large for the state" if size else tensors.objection(tensor),
            "effect": "the change is not stored, and all objects of this process see it",
            "fix": "change a copy of the tensor, or write its name in capitals if the change is meant for all",
        }
        # Not by the kernel's log, whose events a replay compares: this one depends on other objects and on restarts.
        cell.kernel.world.log("warning", cell.name, "shared_tensor_changed", fields)


def _is_stored_in_parts(tensor: Any) -> bool:
    """Return whether a tensor is not plain, but has plain parts that fit into the state of an object."""
    parts = None if tensors.is_plain(tensor) else parts_of(tensor)
    return parts is not None and size_of(parts) <= STATE_SIZE_MAX


def _copy_in_its_form(tensor: Any) -> Any:
    parameter = sys.modules["torch"].nn.Parameter
    copy = tensor.detach().clone().requires_grad_(tensor.requires_grad)
    return parameter(copy, tensor.requires_grad) if isinstance(tensor, parameter) else copy


def _version_of(value: Any) -> int:
    """Return how often a tensor was changed in place. A tensor of the inference mode does not count that."""
    try:
        return int(value._version)
    except (AttributeError, RuntimeError):
        return 0


def _share_memory(one: Any, other: Any) -> bool:
    """Return whether two tensors read the same memory in the same order. `data_ptr` would count as a write."""
    address = sys.modules["torch"]._C._data_address
    return bool((address(one), one.stride()) == (address(other), other.stride()))
