"""Describes the constants and variables of a lambda alike in each version of Python. Pure.

The fingerprint of a step has the constants of its lambda, in the order of the bytecode. Compilers differ: one keeps
the keys of a dict in a tuple, the next folds a slice into one constant, or writes the end of an expression twice.
So the same source has another fingerprint under the next Python.

All compilers agree on the place of a constant in the source. `portable_form` orders by that place, and the history
keeps its digests beside the fingerprint. For a history without them, `former_constants` guesses what it has.
"""

from __future__ import annotations

import dis
import functools
import inspect
from collections.abc import Iterator
from types import CodeType
from typing import Any, Literal, NamedTuple

from zactor.system.checksum import crc32c
from zactor.values.wire.plain import PLAIN

_LOADS_CONSTANT = ("LOAD_CONST", "LOAD_SMALL_INT", "LOAD_COMMON_CONSTANT", "RETURN_CONST")
_LEAVES_TOP = ("POP_", "JUMP", "STORE", "NOT_TAKEN", "NOP", "EXTENDED_ARG")
"""Beginnings of the instructions that compute no new top of the stack."""

_JUMPS = frozenset(dis.hasjrel)


class PortableForm(NamedTuple):
    """The digests of a lambda's constants and operators, and of the names of its variables in their order."""

    constants: int
    variables: int


class _Part(NamedTuple):
    """A piece of a lambda. A `key` belongs to a dict whose keys are all constant, and is also in a `tuple`."""

    sort: Literal["constant", "operator", "key", "tuple", "variable"]
    value: Any
    place: dis.Positions


@functools.lru_cache(maxsize=4096)
def portable_form(codes: tuple[CodeType, ...]) -> PortableForm:
    """Return the form of the lambdas of one call."""
    constants: list[str] = []
    variables: list[str] = []
    for code in codes:
        # A compiler may write the end of an expression twice, so equal parts count once.
        parts = sorted({repr(each): each for each in _parts_of(code)}.values(), key=_end_of)
        for part in parts:
            if part.sort == "variable":
                variables.append(part.value)
            elif part.sort in ("constant", "operator") and not _is_implied(part):
                constants += (repr(each) for each in _unfolded(part.value))
        constants += sorted({repr(each.value) for each in parts if each.sort == "tuple"} | set(_tuples_in(code)))
    return PortableForm(crc32c(repr(constants).encode()), crc32c(repr(variables).encode()))


def has_loop(code: CodeType) -> bool:
    """Return whether a lambda has a comprehension, whose variables Python 3.11 reads in another order."""
    return any(each.opname == "GET_ITER" for each in dis.get_instructions(code))


def former_constants(code: CodeType) -> list[list[Any]]:
    """Return the constants that fingerprints of Python 3.13 and 3.14 most likely have for a lambda."""
    with_key_tuples: list[Any] = []
    with_keys: list[Any] = []
    tuples: dict[str, Any] = {}
    for sort, value, _ in _parts_of(code):
        if sort == "tuple":
            tuples[repr(value)] = value
        elif sort != "variable":
            with_key_tuples += () if sort == "key" else _unfolded(value, with_gaps=True)
            with_keys += [value] if value.__class__ in PLAIN else ()
    own_tuples = list(filter(_is_plain_tuple, code.co_consts))
    tuples |= {repr(each): each for each in own_tuples}
    return [[*with_key_tuples, *tuples.values()], [*with_keys, *own_tuples]]


def _parts_of(code: CodeType) -> list[_Part]:
    """Return the parts in the order of the bytecode. The depth of the stack tells the keys of a dict."""
    parts: list[_Part] = []
    constant_at: dict[int, int | None] = {}  # by depth: the index of the part that lies there, if it is a constant
    depth_at: dict[int, int] = {}  # by the offset of a jump's target
    depth = 0
    for each in dis.get_instructions(code):
        if (
            each.opname == "RETURN_VALUE"
            and code.co_flags & inspect.CO_GENERATOR
            and constant_at.get(depth) is not None
        ):
            parts[-1] = parts[-1]._replace(place=dis.Positions())  # its None has the place of the code before it
        depth = depth_at.get(each.offset, depth)
        if each.opcode in _JUMPS:
            depth_at[each.argval] = depth + dis.stack_effect(each.opcode, each.arg, jump=True)
        if each.opname == "BUILD_MAP" and each.argval > 1:
            _mark_keys(parts, [constant_at.get(at) for at in range(depth - 2 * each.argval + 1, depth, 2)])
        own = list(_parts_in(each, code))
        parts += own
        depth += dis.stack_effect(each.opcode, each.arg, jump=False)
        if not each.opname.startswith(_LEAVES_TOP):
            constant_at[depth] = len(parts) - 1 if own and each.opname in _LOADS_CONSTANT else None
    return parts


def _parts_in(instruction: dis.Instruction, code: CodeType) -> Iterator[_Part]:
    name = instruction.opname
    value = code.co_consts[instruction.arg or 0] if name == "KW_NAMES" else instruction.argval
    place = instruction.positions or dis.Positions()
    if name == "RETURN_CONST" and code.co_flags & inspect.CO_GENERATOR:
        return
    if name == "LOAD_COMMON_CONSTANT" and instruction.argrepr != repr(value):  # a builtin, which Python 3.14 numbers
        return
    if isinstance(value, CodeType):
        yield from (each for each in _parts_of(value) if each.sort != "variable" or _is_outer(each.value, code, value))
    elif _is_plain_tuple(value) and (name == "KW_NAMES" or name in _LOADS_CONSTANT):
        yield _Part("tuple", value, place)
    elif name in _LOADS_CONSTANT and (value.__class__ in PLAIN or _has_slice(value)):
        yield _Part("constant", value, place)
    elif name == "BINARY_OP" and instruction.argrepr != "[]":
        yield _Part("operator", instruction.argrepr, place)
    elif name == "LOAD_GLOBAL" or (name == "LOAD_DEREF" and value in code.co_freevars):
        yield _Part("variable", value, place)


def _is_outer(name: str, outer: CodeType, inner: CodeType) -> bool:
    """Return whether a variable of an inner function comes from outside of the outer one, too."""
    return name in outer.co_freevars or name not in inner.co_freevars


def _mark_keys(parts: list[_Part], indexes: list[int | None]) -> None:
    """Give a dict of Python 3.14 the tuple of its keys, if all are constant."""
    known = [index for index in indexes if index is not None and parts[index].sort == "constant"]
    if len(known) == len(indexes):
        for index in known:
            parts[index] = parts[index]._replace(sort="key")
        parts.append(_Part("tuple", tuple(parts[index].value for index in known), dis.Positions()))


def _tuples_in(code: CodeType) -> Iterator[str]:
    return (repr(each) for each in code.co_consts if _is_plain_tuple(each))


def _is_plain_tuple(value: Any) -> bool:
    return value.__class__ is tuple and bool(value) and PLAIN.issuperset(map(type, value))


def _has_slice(value: Any) -> bool:
    return value.__class__ is slice or (value.__class__ is tuple and any(map(_has_slice, value)))


def _unfolded(value: Any, *, with_gaps: bool = False) -> list[Any]:
    """Return the constants that Python 3.14 has folded into a slice. A gap, as in `[:2]`, is None."""
    if value.__class__ is tuple:
        return [each for item in value for each in _unfolded(item, with_gaps=with_gaps)]
    if value.__class__ is slice:
        ends = [value.start, value.stop] if value.step is None else [value.start, value.stop, value.step]
        return [each for each in ends if with_gaps or each is not None]
    return [value]


def _is_implied(part: _Part) -> bool:
    """Return whether the compiler has added a constant, such as the None at the end of a generator."""
    if part.value is not None and part.value.__class__ is not bool:
        return False
    # A constant that the user has written takes as many columns as its text.
    return (part.place.end_col_offset or 0) - (part.place.col_offset or 0) != len(repr(part.value))


def _end_of(part: _Part) -> tuple[int, int, int, int]:
    """Return a key that sorts parts as they are read, and an operator behind its operands."""
    place = part.place
    return place.end_lineno or 0, place.end_col_offset or 0, -(place.lineno or 0), -(place.col_offset or 0)
