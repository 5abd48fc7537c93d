"""A `Secret` is a text that actors can use and send, and that no log, recording, page or report shows.

The recorder sees only encoded bytes, and a process may pass a message on without knowing its type. So a secret travels
in a *marked form* that a search of the bytes finds: `MARK`, the text's bytes in hexadecimal digits, and a full stop.
*Blanking* replaces the digits by stars, and keeps all sizes as they are. The marked form is no encryption.
"""

from __future__ import annotations

import re
import typing
from collections.abc import Callable, Iterator
from typing import Any, ClassVar

from zactor.values.types.shapes import hints_of, is_model, is_struct, names_of

MARK = "\U0010ffffsecret:"
"""The prefix of a marked secret. It begins with a noncharacter of Unicode. `zactor/recording/_tape.c` has it, too."""

BLANK = "***"

STEP_BYTES = 32
"""A secret is padded to a multiple of this size, so that a recording does not tell the length of a password."""

_MARK = MARK.encode()
_DIGITS = re.compile(_MARK + rb"([0-9a-f]+)")
_MARKED = re.compile(MARK + r"(?:(?:[0-9a-f]{2})+|\*+)\.")


class Secret:
    """A password, key or token in a setting, a message or an answer. It prints as `***`; `reveal` returns the text."""

    __slots__ = ("_marked",)

    blanks_used: ClassVar[int] = 0
    """How often code has called `reveal` on a secret, or compared one, in a replay that lacks the secret's text."""

    on_reveal: ClassVar[Callable[[str], None]] = staticmethod(lambda _text: None)
    """A hook that `reveal` calls with the secret's text, so that the process can mask that text in its log."""

    masked: ClassVar[Callable[[str], str]] = staticmethod(lambda text: text)
    """A hook that gets the text of an error, and replaces each secret that this process knows with `***`."""

    def __init__(self, text: str) -> None:
        if not isinstance(text, str):
            raise TypeError(f"a Secret holds a text, not a {type(text).__name__}")
        content = text.encode("utf-8", "surrogatepass")
        padded = content + b"\xff" * (STEP_BYTES - len(content) % STEP_BYTES)  # UTF-8 has no such byte
        self._marked = text if _MARKED.fullmatch(text) else f"{MARK}{padded.hex()}."

    def reveal(self) -> str:
        """Return the secret's text. In a replay, return `***` instead.

        The returned text is an ordinary `str`, so take care where you pass it.

        In logs, each process masks the secrets that it knows: those in the settings of its nodes, and the last 32 that
        it has revealed. Masking covers log events, printed lines, the output of subprocesses, and each copy of an
        error message, even if the secret is URL-encoded. These are not masked:

        - Secrets of fewer than 4 characters.
        - Secrets in other encodings, such as Base64.

        Recordings (the files that `zactor replay` reads) leave out the text of secrets. Keep these files private
        anyway, for two reasons:

        - A part of a secret can end up in a recording. This happens if stored state is read or sent in chunks, and a
          chunk begins in the middle of the secret.
        - Recordings contain checksums of written data and of call arguments. An attacker could use these checksums to
          guess a weak password.

        Because the text is not recorded, a replay may be unable to repeat what your actor did:

        - If the actor's outputs depend on the secret's text, the replay reports that it cannot check them.
        - The replay reports a wrong checksum if the actor has read a secret from stored state: from its journal on
          disk, or from data that `zactor state restore` sent. This does not mean that your stored data is damaged.
        """
        if self._digits()[0] == "*":
            return BLANK
        text = content_of(self._marked)
        Secret.on_reveal(text)
        return text

    def _digits(self) -> str:
        if self._marked[-2] == "*":
            Secret.blanks_used += 1
        return self._marked[len(MARK) : -1]

    def __repr__(self) -> str:
        return BLANK

    def __eq__(self, other: object) -> bool:
        import hmac  # the import loads OpenSSL, which most processes never need

        return isinstance(other, Secret) and hmac.compare_digest(self._digits(), other._digits())

    def __hash__(self) -> int:
        return hash(self._digits())

    def __bool__(self) -> bool:
        return self._digits()[:2] != "ff"

    @classmethod
    def __get_pydantic_core_schema__(cls, *_values: Any) -> Any:
        from pydantic_core import core_schema

        written = core_schema.plain_serializer_function_ser_schema(marked, when_used="json")
        return core_schema.no_info_plain_validator_function(secret_of, serialization=written)


def secret_of(plain: Any) -> Secret:
    """Convert a text to a `Secret`; a `Secret` stays. Raises ValueError, whose text does not repeat the value."""
    if not isinstance(plain, Secret | str):
        raise ValueError("a Secret is a text: put it in quotes")
    return plain if isinstance(plain, Secret) else Secret(plain)


def marked(secret: Secret) -> str:
    """Return the text in which a secret is sent and stored. It has a mark, by which recordings find and blank it."""
    return secret._marked


def content_of(form: str) -> str:
    """Return the text in a marked form, without telling `Secret.on_reveal`. Raises ValueError if it is blanked."""
    return bytes.fromhex(form[len(MARK) : -1]).rstrip(b"\xff").decode("utf-8", "surrogatepass")


class _Blanked(str):
    """The text `***` that a secret of pydantic holds in a replay.

    The object keeps the blanked `Secret`, so that the secret is encoded again with its original size and type.
    """

    secret: Secret
    is_text = True


def wrapped(text: str) -> Secret:
    """Wrap the text of a pydantic secret, such as a `SecretStr`, in a `Secret`, so that recordings blank the text."""
    return text.secret if isinstance(text, _Blanked) else Secret(text)


def unwrapped(secret: Secret, *, is_text: bool = True) -> str:
    """Reveal the text that was given to `wrapped`, so that this process's log masks it; `***` in a replay."""
    text = secret.reveal()
    if secret._marked[-2] == "*":
        text = _Blanked(text)
        text.secret = secret
        text.is_text = is_text
    return text


def has_secret(encoded: bytes) -> bool:
    """Return whether an encoded value has a secret that is not blanked."""
    return _MARK[0] in encoded and _DIGITS.search(encoded) is not None


def texts_of_secrets(encoded: bytes) -> list[str]:
    """Return the text of each secret in an encoded value, except for secrets of under four bytes.

    Such a short secret is part of too many other texts to be masked.
    """
    if _MARK[0] not in encoded:
        return []
    contents = (
        bytes.fromhex(digits.decode()).rstrip(b"\xff") for digits in _DIGITS.findall(encoded) if not len(digits) % 2
    )
    return [content.decode(errors="replace") for content in contents if len(content) >= 4]


def has_blank(encoded: Any) -> bool:
    """Return whether a value is bytes that contain a blanked secret."""
    return isinstance(encoded, bytes | bytearray) and _MARK + b"*" in encoded


def blanked(encoded: bytes) -> bytes:
    """Return an encoded value with the digits of each secret replaced by stars. The size stays the same."""
    return _DIGITS.sub(lambda found: _MARK + b"*" * len(found[1]), encoded) if _MARK[0] in encoded else encoded


def hidden(plain: Any) -> Any:
    """Return a plain value with `***` in place of each marked secret, also within lists and dicts."""
    if isinstance(plain, dict):
        return {hidden(key): hidden(item) for key, item in plain.items()}
    if isinstance(plain, list):
        return [hidden(item) for item in plain]
    return _MARKED.sub(BLANK, plain) if isinstance(plain, str) else plain


def hidden_in_bytes(content: bytes) -> bytes:
    """Return bytes for people, with `***` in place of each marked secret, also of one that is cut off."""
    return re.sub(_MARK + rb"[0-9a-f*]*\.?", BLANK.encode(), content) if _MARK in content else content


def is_secret(thing: Any) -> bool:
    """Return whether a type or a value is a `Secret`, or a secret of pydantic such as `SecretStr`."""
    own = typing.get_origin(thing) or thing
    kind = own if isinstance(own, type) else type(thing)
    return issubclass(kind, Secret) or hasattr(kind, "get_secret_value")


def holds_secret(thing: Any) -> bool:
    """Return whether a type or a value is a secret, or contains a secret at any depth."""
    return any(map(is_secret, parts_in(thing)))


def parts_in(thing: Any) -> Iterator[Any]:
    """Yield a type and all types within it, or a value and all values within it."""
    waiting = [thing]
    seen = {}
    while waiting:
        each = waiting.pop()
        if id(each) not in seen:
            yield each
            seen[id(each)] = each  # holding the part keeps its `id` from being used again
            waiting += _parts_of(each)


def _parts_of(thing: Any) -> list[Any]:
    """Return the types directly within a type, or the values directly within a value."""
    if (origin := typing.get_origin(thing)) is not None:
        return [origin, *typing.get_args(thing)]
    if is_model(thing):
        return [field.annotation for field in thing.model_fields.values()]
    if is_struct(thing) or (isinstance(thing, type) and issubclass(thing, tuple | dict)):
        return list(hints_of(thing).values())
    if isinstance(thing, dict):
        return [*thing, *thing.values()]
    if isinstance(thing, list | tuple | set | frozenset):
        return list(thing)
    if is_model(type(thing)):
        return [value for _, value in thing]
    if is_struct(type(thing)):
        return [getattr(thing, name, None) for name, _ in names_of(thing.__class__)]
    return [getattr(thing, name) for name in ("__supertype__", "__value__") if hasattr(thing, name)]  # aliases
