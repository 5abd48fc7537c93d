"""Converts plain values from outside to declared types: for settings, command lines and gateways alike.

A *plain* value has texts, numbers, lists and mappings, as YAML and JSON have them. Types are as strict as on the wire:
`5` is no text, and `"5"` is no number. msgspec converts the standard types, in C. pydantic checks its own models, and
each type that has pydantic's rules. `Converter` goes through all other types, and hands the parts to those two.
"""

from __future__ import annotations

import contextlib
import dataclasses
import datetime
import enum
import re
import types
import typing
from collections import defaultdict
from collections.abc import Callable, Mapping
from decimal import Decimal
from typing import Any, NamedTuple, TypeAlias

import msgspec

from zactor.errors import Refused, UserError
from zactor.units import ByteSize, Duration, Nanoseconds, Unit, parse_duration
from zactor.values.arrays import arrays
from zactor.values.secrets.secret import BLANK, holds_secret
from zactor.values.texts.text import did_you_mean, join, word
from zactor.values.types import classes, models, rules
from zactor.values.types.fields import has_named_fields, is_collection, limits_of, tag_of, union_arms
from zactor.values.types.given_fields import declared_keys, ignored_keys
from zactor.values.types.lax_input import is_converted
from zactor.values.types.shapes import (
    arms_of,
    cached_by_type,
    class_of,
    is_array_like,
    is_model,
    is_row,
    names_of,
    resolved,
    unit_of,
)
from zactor.values.types.type_descriptions import describe_type
from zactor.values.wire.reading import concrete, value_of

FieldPath: TypeAlias = tuple[str | int, ...]

Leaf: TypeAlias = Callable[[Any, Any, FieldPath], Any]
"""A function for each innermost part of a plain value. It gets the part's type, value and path."""

SEARCHED_MAX = 10_000
"""The most items of a collection that are converted again one by one, only to find the key of the wrong item."""

_ANY_KEY = "..."
"""The step that msgspec writes for each key of a dict."""

_PROBLEM = re.compile(r"(.*?)(?: - at `(?:key` in `)?\$(.*)`)?", re.DOTALL)
_STEP = re.compile(r"\.([^.\[]+)|\[([0-9]+)\]|\[(\.\.\.)\]")
_FIELD_PROBLEM = re.compile(r"Object (missing required|contains unknown) field `(.*)`", re.DOTALL)
_MISMATCH = re.compile(r"expected ([\w |]+), got [\w.]+")
_NOT_FINITE = re.compile(r"([+-]?)(?:\.?nan|\.?inf|infinity)", re.IGNORECASE)
_STANDARD_MODULES = ("builtins", "datetime", "uuid", "typing", "collections.abc", "types")


class WrongValueError(Exception):
    """A plain value does not fit its declared type. `path` has the keys and indexes of the wrong part.

    `got` is msgspec's own wording of the problem, or "" if msgspec did not find the problem.
    """

    def __init__(self, path: FieldPath, message: str, got: str = "") -> None:
        super().__init__(message)
        self.path = path
        self.got = got


class _FittingArm(NamedTuple):
    """A type of a union that takes an input, the value that it has made, and the keys that its models have ignored."""

    annotation: Any
    value: Any
    ignored: set[FieldPath]
    is_converted: bool


@dataclasses.dataclass(frozen=True, kw_only=True)
class Converter:
    """Converts plain values to declared types.

    There are two callers. `words.typed` serves settings and commands: the input is written.
    `kernel/contracts/inputs.py` serves gateways: the input is not written.
    """

    is_written: bool = True
    """Whether a person has written the value. A person may write `inf` and `5s` for a float and a `timedelta`, name a
    renamed field by its attribute, and leave out a tag that tells nothing apart. A gateway keeps to its JSON Schema."""
    has_decimals: bool = True
    """Whether a number may be a `Decimal`, because a float would lose its digits."""
    is_code: bool = True
    """Whether a quantity may also be the bare number that Python code uses, such as nanoseconds for a `Duration`."""
    whole: Any = None
    """The type of the whole value. If that type holds a secret, errors quote no part of the value."""
    has_bytes: bool = False
    """Whether the input has a form for bytes, as msgpack has. A text is then not read as Base64."""
    has_whole_floats: bool = False
    """Whether `5.0` counts as 5 for a `NewType` or an alias of a quantity, as it does at a gateway."""

    def value(self, annotation: Any, plain: Any, path: FieldPath = ()) -> Any:
        """Convert a plain value to a type. Raises `WrongValueError`, and all else that a user's validator raises."""
        traits = _traits_of(annotation)
        if traits.is_standard:  # such as `bool | str` or `list[int]`: msgspec converts the whole value
            try:
                return self._by_msgspec(annotation, plain, path, has_words=self.is_written and traits.has_words)
            except WrongValueError as wrong:
                if _ANY_KEY not in wrong.path[len(path) :] or len(plain) > SEARCHED_MAX:
                    raise
                # msgspec has not named the key of the wrong item. Going through the items finds the key.
        return traits.convert(self, annotation, plain, path)  # the method that `_traits_of` has chosen

    # --- unions, objects and collections
    def _one_of(self, annotation: Any, plain: Any, path: FieldPath) -> Any:
        arms = union_arms(resolved(annotation))
        if plain is None and type(None) in arms:
            return None
        others = [arm for arm in arms if arm is not type(None)]
        if len(others) == 1:
            return self.value(others[0], plain, path)
        if self.has_whole_floats and _has_quantity(annotation):  # a type that fits exactly wins
            with contextlib.suppress(WrongValueError):
                return dataclasses.replace(self, has_whole_floats=False).best_arm(others, plain, path).value
        return self.best_arm(others, plain, path).value

    def best_arm(self, arms: list[Any], plain: Any, path: FieldPath) -> _FittingArm:
        """Choose the first type of a union that ignores the fewest keys of a value, and needs no conversion for it.

        Raises `WrongValueError` if no type fits, or if the best type ignores a key that another type declares.
        """
        if plain.__class__ in (int, float):  # as in msgspec, 5 stays an int in `float | int`
            arms = sorted(arms, key=lambda arm: arm is not plain.__class__)
        tags = list(filter(None, (tag_of(class_of(resolved(arm))) for arm in arms)))
        errors: list[WrongValueError] = []
        fitting: list[_FittingArm] = []
        for arm in arms:
            try:
                if len(tags) > 1:
                    _check_tag(class_of(resolved(arm)), plain, path, is_required=True)
                value = self.value(arm, plain, path)
            except WrongValueError as error:
                errors.append(error)
                continue
            except Exception as problem:  # a validator need not expect the input of an earlier type
                if not fitting or isinstance(problem, Refused):
                    raise
                continue
            is_lax = _may_convert(arm) and is_converted(describe_type(arm), plain)
            fitting.append(_FittingArm(arm, value, set(ignored_keys(value, plain, path)), is_lax))
            if not (fitting[-1].ignored or is_lax):
                break
        # The writer probably meant the type whose tag fits, and in which the conversion came furthest.
        of_tags = {(*path, tag.field) for tag in tags}
        errors.sort(key=lambda each: (each.path in of_tags, -len(each.path)))
        if not fitting:
            raise errors[0]
        best = min(fitting, key=lambda each: (len(each.ignored), each.is_converted))
        for key in sorted(best.ignored, key=repr):
            if _part_at(plain, key[len(path) :]) is not None and any(key[-1] in declared_keys(arm) for arm in arms):
                because = f" ({join('', *errors[0].path[len(path) :])}: {errors[0]})" if errors else ""
                raise WrongValueError(
                    key,
                    f"this key would be lost, since no type of the union that has it takes the whole input{because}; "
                    "correct the input, or leave out the key",
                )
        return best

    def _object(self, annotation: Any, plain: Any, path: FieldPath) -> Any:
        kind = resolved(annotation)
        own = class_of(kind)
        if self.is_written and isinstance(plain, list) and is_array_like(own):
            return self._by_msgspec(annotation, plain, path)
        if not isinstance(plain, dict):
            plain = self._checked(dict, kind, floats(plain), path)
        _check_tag(own, plain, path, is_required=not self.is_written)
        plain = self._known_keys(kind, plain, path)
        values = {}
        for field in describe_type(kind).input_fields(has_all=self.is_written):
            place = (*path, field.name)
            if field.name not in plain:
                if field.is_required:
                    raise WrongValueError(place, "missing field")
                continue
            values[field.attribute] = self.value(field.type.annotation, plain[field.name], place)
        try:
            if self.is_written and dataclasses.is_dataclass(own):
                return classes.made_as_by_msgspec(own, values)
            return own(**values)
        except (ValueError, TypeError) as refusal:  # of `__post_init__`
            raise WrongValueError(path, str(refusal)) from None

    def _known_keys(self, kind: Any, plain: dict[Any, Any], path: FieldPath) -> dict[Any, Any]:
        """Return the input for an object by the names of its fields. Raises `WrongValueError` for any other key."""
        own = class_of(kind)
        names = [each.name for each in describe_type(kind).input_fields(has_all=self.is_written)]
        tag = tag_of(own)
        if self.is_written:
            plain = _by_wire_names(own, plain)
        for key in plain:
            if key in names or (tag is not None and key == tag.field):
                continue
            hint = did_you_mean(str(key), names)
            if self.is_written:
                text = f"{own.__name__} has no field {word(key)}.{hint or f' It has: {_listed(names)}.'}"
            else:
                text = f"unknown field.{hint or f' {own.__name__} has: {_listed(names)}'}"
            raise WrongValueError((*path, str(key)), text)
        return plain

    def _collection(self, annotation: Any, plain: Any, path: FieldPath) -> Any:
        kind = resolved(annotation)
        own = class_of(kind)
        container = dict if issubclass(own, Mapping) else list
        if not isinstance(plain, container):
            plain = self._checked(container, kind, floats(plain), path)
        if limits := limits_of(annotation):
            self._checked(typing.Annotated[container, *limits], kind, plain, path)
        items: Any
        if isinstance(plain, dict):
            key, item = (each.annotation for each in describe_type(kind).parts)
            items = {
                self._key(key, name, path): self.value(item, each, (*path, str(name))) for name, each in plain.items()
            }
        else:
            declared = [each.annotation for each in describe_type(kind).item_types(len(plain))]
            required_count = len(declared) - len(getattr(own, "_field_defaults", ()))
            if not required_count <= len(plain) <= len(declared):
                raise WrongValueError(path, f"expected an array of length {len(declared)}")
            items = [self.value(declared[index], each, (*path, index)) for index, each in enumerate(plain)]
        try:
            if is_row(own):
                return own(*items)
            if own is defaultdict:
                return own(None, items)
            return (concrete(kind) or own)(items)
        except (ValueError, TypeError) as refusal:  # a set of lists; the constructor of a subclass
            raise WrongValueError(path, str(refusal)) from None

    def _key(self, annotation: Any, name: Any, path: FieldPath) -> Any:
        """Convert the key of a mapping. JSON has each key as a text, also if the declared type is a number."""
        if not any(rules.has_rules(arm) for arm in (annotation, *arms_of(annotation))):  # msgspec ignores rules
            with contextlib.suppress(msgspec.ValidationError, TypeError):
                return next(iter(self._convert({name: None}, dict[annotation, None])))
        return self.value(annotation, name, (*path, str(name)))

    # --- by pydantic
    def _model(self, annotation: Any, plain: Any, path: FieldPath) -> Any:
        return self._by_pydantic(class_of(resolved(annotation)), plain, path)

    def _single(self, annotation: Any, plain: Any, path: FieldPath) -> Any:
        """Convert a value without parts, such as a quantity, a path or a `Decimal`."""
        return self._by_msgspec(annotation, plain, path, has_words=_traits_of(annotation).has_words)

    def _by_pydantic(self, annotation: Any, plain: Any, path: FieldPath) -> Any:
        adapter, reads_plain = rules.adapter_for(annotation)
        try:
            if not reads_plain:
                return adapter.validate_python(self.value(_without_rules(annotation), plain, path))
            if self.is_written:
                plain = _PartMapper(self._for_pydantic, self._known_keys).mapped(annotation, plain, path)
            # A gateway takes a quantity such as "5s", although its input is not written by a person.
            elif isinstance(plain, str) and not plain.isdigit() and _traits_of(annotation).unit is not None:
                plain = self._from_words(annotation, plain, path)
            elif self.has_decimals:
                plain = digits_kept(plain, annotation)
            return rules.validated(annotation, plain)
        except ValueError as problem:
            steps, because = rules.first_error(problem)
            raise WrongValueError((*path, *steps), because) from None

    def _for_pydantic(self, annotation: Any, plain: Any, path: FieldPath) -> Any:
        try:
            return _with_digits(annotation, self._from_words(annotation, plain, path), path)
        except WrongValueError:
            if unit_in(annotation) is not None:
                raise
            return plain  # pydantic has more forms of a timedelta

    # --- by msgspec
    def _by_msgspec(self, annotation: Any, plain: Any, path: FieldPath, *, has_words: bool = True) -> Any:
        if has_words:
            prepared = _PartMapper(self._from_words).mapped(annotation, plain, path)
        else:
            prepared = floats(plain) if self.has_decimals else plain
        try:
            return self._convert(prepared, annotation)
        except msgspec.ValidationError as error:
            if lacks_whole_number(error) and (whole := _with_whole_numbers(plain)) is not None:
                return self._by_msgspec(annotation, whole, path, has_words=has_words)
            raise self._wrong(error, annotation, plain, path) from None
        except TypeError as error:  # the fault is in the class, and not in the input
            raise WrongValueError(path, f"a value of this type cannot be given as text or JSON: {error}") from error

    def _convert(self, plain: Any, annotation: Any) -> Any:
        own_forms = (bytes, bytearray) if self.has_bytes else ()
        return msgspec.convert(plain, annotation, str_keys=True, builtin_types=own_forms, dec_hook=_custom)

    def _checked(self, container: Any, kind: Any, plain: Any, path: FieldPath) -> Any:
        """Return the input for a type as `container`, a dict or a list, without a look at the items."""
        try:
            return msgspec.convert(plain, container)
        except msgspec.ValidationError as error:
            raise self._wrong(error, kind, plain, path) from None

    def _from_words(self, annotation: Any, plain: Any, path: FieldPath) -> Any:
        """Turn a quantity, a timedelta or a word such as `inf` into a value that msgspec takes."""
        traits = _traits_of(annotation)
        kind = traits.own
        unit = traits.unit
        try:
            if unit is not None:
                if self.has_whole_floats and unit_of(annotation) is None and _is_whole_float(plain):
                    return int(plain)
                return plain if self.is_code and type(plain) in (int, Nanoseconds) else unit.parse(plain)
            if kind is datetime.timedelta and isinstance(plain, str) and plain.lstrip("+-")[:1] not in ("P", "p"):
                return _timedelta(plain)
        except UserError as error:
            raise WrongValueError(path, str(error)) from error
        if kind is float and isinstance(plain, str) and _NOT_FINITE.fullmatch(plain):
            return float(plain.replace(".", ""))  # YAML writes `.inf`
        return plain if kind is Decimal else floats(plain)

    def _wrong(self, error: msgspec.ValidationError, annotation: Any, plain: Any, path: FieldPath) -> WrongValueError:
        """Reword an error of msgspec. A person is also told the value that was found."""
        steps, got = problem_in(error)
        if self.has_bytes and got.startswith("expected bytes") and got.endswith("got str"):
            got += "; send msgpack's type bin, as with use_bin_type=True"
        if not self.is_written:
            return WrongValueError((*path, *steps), got, got)
        text = got
        if mismatch := _MISMATCH.fullmatch(got):
            arms = () if steps else arms_of(annotation)  # with steps, the wrong value is only a part of this type
            forms = [arm._written_as for arm in arms if hasattr(arm, "_written_as")]
            text = f"expected {forms[0] if forms else mismatch[1]}"
        found = _part_at(plain, steps)
        is_explained = isinstance(found, dict) and text.endswith((".", "?"))  # by a sentence from the value's class
        if got.startswith("invalid enum value") and not steps and (choices := _choices_of(annotation)):
            text += f"; expected {' or '.join(map(word, choices))}"
        elif not is_explained:
            text += f", found {BLANK if holds_secret(self.whole) else word(found)}"
        return WrongValueError((*path, *steps), text, got)


class _PartMapper:
    """Goes through a plain value and its type together, and replaces each innermost part by the result of `leaf`.

    `keys` gets the type, the input and the path of each object, and returns the input by the names on the wire.
    `is_leaf` gets a type and its input, and says whether `leaf` is to get that part whole.
    """

    def __init__(self, leaf: Leaf, keys: Leaf | None = None, is_leaf: Callable[[Any, Any], bool] | None = None) -> None:
        self._leaf = leaf
        self._keys = keys
        self._is_leaf = is_leaf

    def mapped(self, annotation: Any, plain: Any, path: FieldPath) -> Any:
        """Return a plain value of the same shape. Raises whatever `leaf` and `keys` raise."""
        if self._is_leaf is not None and self._is_leaf(annotation, plain):
            return self._leaf(annotation, plain, path)
        traits = _traits_of(annotation)
        own = traits.own
        if own in (typing.Union, types.UnionType):
            return self._in_union(arms_of(resolved(annotation)), plain, path)
        if traits.unit is not None or not isinstance(plain, dict | list):
            return self._leaf(annotation, plain, path)
        described = describe_type(annotation)
        kind = described.kind
        if isinstance(plain, dict) and is_model(own):
            return _model_with_digits(own, plain)
        if isinstance(plain, dict) and has_named_fields(own):
            plain = _by_wire_names(own, plain) if self._keys is None else self._keys(kind, plain, path)
            declared = {each.name: each.type.annotation for each in described.fields}
            return {key: self.mapped(declared.get(key, Any), item, (*path, key)) for key, item in plain.items()}
        if isinstance(plain, dict) and described.sort == "dict":
            item_type = described.parts[1].annotation
            return {key: self.mapped(item_type, item, (*path, key)) for key, item in plain.items()}
        if (
            isinstance(plain, list)
            and is_collection(own)
            and len(inner := described.item_types(len(plain))) >= len(plain)
        ):
            return [self.mapped(inner[index].annotation, item, (*path, index)) for index, item in enumerate(plain)]
        return self._leaf(annotation, plain, path)

    def _in_union(self, arms: tuple[Any, ...], plain: Any, path: FieldPath) -> Any:
        """Go on with the type of a union that a `Converter` would choose."""
        others = [arm for arm in arms if arm is not type(None)]
        if plain is None and len(others) < len(arms):
            return None
        if len(others) == 1:
            return self.mapped(others[0], plain, path)
        with contextlib.suppress(WrongValueError):  # a mapper has no flags, so the trial has the most lenient ones
            return self.mapped(Converter().best_arm(others, plain, path).annotation, plain, path)
        return floats(plain)


def with_parts(annotation: Any, plain: Any, leaf: Leaf) -> Any:
    """Return a plain value in which `leaf` has replaced each innermost part."""
    return _PartMapper(leaf).mapped(annotation, plain, ())


def unit_in(annotation: Any) -> Unit | None:
    """Return the unit of a quantity, also behind an alias, a `NewType` or `NotRequired`; or None."""
    return unit_of(annotation) or unit_of(resolved(annotation, kept=(ByteSize, Duration)))


# --- numbers
def digits_kept(plain: Any, annotation: Any) -> Any:
    """Return a plain value for JSON: a `Decimal` becomes a text where the type declares `Decimal`, else a float."""
    return with_parts(annotation, plain, _with_digits)


def floats(plain: Any) -> Any:
    """Return a plain value with each `Decimal` replaced by a float, as is usual in JSON."""
    if isinstance(plain, Decimal):
        return float(plain)
    if isinstance(plain, list):
        return [floats(item) for item in plain]
    return {key: floats(item) for key, item in plain.items()} if isinstance(plain, dict) else plain


def lacks_whole_number(error: Exception) -> bool:
    """Return whether msgspec has refused a float where it expects an int. JSON Schema counts `5.0` as an integer."""
    return re.match(r"Expected `[^`]*\bint\b[^`]*`, got `float`", str(error)) is not None


def _with_digits(annotation: Any, plain: Any, _path: FieldPath) -> Any:
    return str(plain) if isinstance(plain, Decimal) and _traits_of(annotation).own is Decimal else floats(plain)


def _model_with_digits(model: Any, plain: dict[str, Any]) -> dict[str, Any]:
    """Return the input for a model with the digits of its decimals. pydantic converts everything else."""
    declared = {key: field.annotation for name, field in model.model_fields.items() for key in (name, field.alias)}
    return {
        key: digits_kept(item, declared.get(key, Any)) if isinstance(item, Decimal | list | dict) else item
        for key, item in plain.items()
    }


def _with_whole_numbers(plain: Any) -> Any:
    """Return a plain value with each number such as 5.0 replaced by an int, or None if there is no such number."""
    count = 0

    def changed(part: Any) -> Any:
        nonlocal count
        if _is_whole_float(part):
            count += 1
            return int(part)
        if isinstance(part, dict):
            return {key: changed(each) for key, each in part.items()}
        return [changed(each) for each in part] if isinstance(part, list) else part

    whole = changed(plain)
    return whole if count else None


def _is_whole_float(plain: Any) -> bool:
    return isinstance(plain, float | Decimal) and -(2**53) <= plain <= 2**53 and plain == int(plain)


def _timedelta(text: str) -> datetime.timedelta:
    microseconds, rest = divmod(parse_duration(text), 1000)
    if rest:
        raise UserError(f"a timedelta must be a whole number of microseconds, found {word(text)}")
    return datetime.timedelta(microseconds=microseconds)


# --- errors
def problem_in(error: msgspec.ValidationError) -> tuple[FieldPath, str]:
    """Return the path and the reason of an error of msgspec, which writes `...` for each key of a dict."""
    matched = _PROBLEM.fullmatch(str(error))
    assert matched is not None, "the pattern takes any text"
    text, steps = matched.groups("")
    path = tuple(name or key or int(index) for name, index, key in _STEP.findall(steps))
    if about_field := _FIELD_PROBLEM.fullmatch(text):
        problem, name = about_field.groups()
        return (*path, name), "missing field" if problem == "missing required" else "unknown field"
    return path, text[:1].lower() + text[1:].replace("`", "")


def _choices_of(annotation: Any) -> list[object]:
    """Return the values that the literals and enums of a type allow, as people write them."""
    members = [member for arm in describe_type(annotation).arms for member in arm.members.values()]
    return list(dict.fromkeys(each.value if isinstance(each, enum.Enum) else each for each in members))


def _part_at(plain: Any, path: FieldPath) -> Any:
    """Return the part of a plain value at a path, or the last part on the way there."""
    with contextlib.suppress(LookupError, TypeError):
        for step in path:
            plain = plain[step]
    return plain


def _listed(names: list[str]) -> str:
    return ", ".join(names) or "no fields"


def _check_tag(own: Any, plain: Any, path: FieldPath, *, is_required: bool) -> None:
    tag = tag_of(own)
    if tag is None or not isinstance(plain, dict):
        return
    if plain.get(tag.field) != tag.value and (is_required or tag.field in plain):
        raise WrongValueError((*path, tag.field), f"expected {tag.value!r}")


# --- types
def _custom(kind: Any, plain: Any) -> Any:
    """Convert input to a type that msgspec does not know. The validators of a model run here."""
    if is_model(kind) and not isinstance(plain, kind):
        return models.validated(kind, plain)
    if arrays.is_array_type(kind) and isinstance(plain, dict):  # only messages have an array as a mapping
        raise ValueError("expected an array as nested lists")
    try:
        return value_of(kind, plain, _custom)
    except ValueError:
        if holds_secret(kind):  # the error of pydantic repeats the value
            raise ValueError("a Secret is a text: put it in quotes") from None
        raise


def _without_rules(annotation: Any) -> Any:
    """Return a type without pydantic's rules, but with its unit and msgspec's limits."""
    kept = [each for each in (unit_of(annotation), *limits_of(annotation)) if each is not None]
    inner = rules.without_rules(annotation)
    return typing.Annotated[inner, *kept] if kept else inner


def _by_wire_names(own: Any, plain: dict[Any, Any]) -> dict[Any, Any]:
    """Return the input for an object in which each attribute of a renamed field has become its name on the wire."""
    renamed = dict(names_of(own))
    return {key if key in renamed.values() else renamed.get(key, key): item for key, item in plain.items()}


@cached_by_type
def _may_convert(annotation: Any) -> bool:
    """Return whether a type may make a number or bytes of a text: pydantic does that, and msgspec reads Base64."""
    return any(
        is_model(each.own) or rules.has_rules(each.annotation) or rules.is_checked_dataclass(each.annotation)
        for each in describe_type(annotation).walk()
    ) or class_of(resolved(annotation)) in (bytes, bytearray, Decimal)


@cached_by_type
def _has_quantity(annotation: Any) -> bool:
    """Return whether a type has a size or a duration at any depth."""
    return any(unit_in(each.annotation) for each in describe_type(annotation).walk())


def _is_standard(annotation: Any) -> bool:
    """Return whether a type has only standard types and enums as parts, so that `msgspec.convert` alone can read it."""
    kind = resolved(annotation)
    own = class_of(kind)
    is_enum = isinstance(own, type) and issubclass(own, enum.Enum)
    if unit_in(annotation) is not None or not (is_enum or getattr(own, "__module__", "") in _STANDARD_MODULES):
        return False
    if rules.has_rules(annotation):
        return False
    try:
        msgspec.msgpack.Decoder(annotation)
    except TypeError:  # msgspec cannot tell the types of a union apart
        return False
    return own is typing.Literal or all(part is Ellipsis or _is_standard(part) for part in typing.get_args(kind))


class _Traits(NamedTuple):
    """The facts of a type that each value would else find out again. None may depend on the order of a union's types,
    since `int | str` equals `str | int`.
    """

    own: Any
    unit: Unit | None
    is_standard: bool
    has_words: bool
    """Whether a part of the type is a quantity, a float, a `Decimal` or a `timedelta`."""
    convert: Callable[[Converter, Any, Any, FieldPath], Any]


@cached_by_type
def _traits_of(annotation: Any) -> _Traits:
    kind = resolved(annotation)
    own = class_of(kind)
    unit = unit_in(annotation)
    convert = Converter._single  # the first match below wins: a model or a union may have rules, too
    if rules.has_rules(annotation) or rules.is_checked_dataclass(kind):
        convert = Converter._by_pydantic
    elif union_arms(kind) != (kind,):
        convert = Converter._one_of
    elif is_model(own):
        convert = Converter._model
    elif unit is None and has_named_fields(own):
        convert = Converter._object
    elif unit is None and is_collection(own):
        convert = Converter._collection
    is_standard = _is_standard(annotation)
    parts = [each.kind for each in describe_type(annotation).walk()] if is_standard else [kind]
    # A standard type reaches `_from_words` only by this list, so a type with a new word belongs here.
    has_words = unit is not None or any(each in (float, Decimal, datetime.timedelta) for each in parts)
    return _Traits(own, unit, is_standard, has_words, convert)
