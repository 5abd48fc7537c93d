"""A kernel describes the messages of its nodes, and converts words and answers, for programs without the classes."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from zactor import Actor, Message, Opaque, Ref, Secret, Topic, UserError, on
from zactor.errors import ActorStopped, Forbidden, Refused
from zactor.kernel.connections.rights import Rights
from zactor.kernel.contracts.model import GetContract, RenderOutput, WireValue
from zactor.kernel.queries.describing import Describe, Encoded, Show, Write, controls
from zactor.kernel.queries.descriptions import FieldArgument, ShownAnswer, built, described
from zactor.message import answer_decoder, decoder, encode
from zactor.units import Duration


class Sum(msgspec.Struct, frozen=True, array_like=True):
    total: int


class Add(Message[Sum], idempotent=True):
    """Adds a number."""

    number: int
    within: Duration = 10**9

    def __post_init__(self) -> None:
        if self.number == 13:
            raise SystemExit("bad luck")


class Adder(Actor):
    added: Topic[Add]
    peer: Ref[Add]
    behind: Ref[Opaque]
    spare: Ref[Opaque] | None = None

    @on
    def other(self, message: Opaque) -> Opaque: ...

    @on
    def add(self, message: Add) -> Sum:
        return Sum(message.number)


def asked(question: Any, rights: Rights | None = None) -> Any:
    """Return the answer to a question as its asker decodes it, or the error."""
    found = []
    mailroom = SimpleNamespace(answer=lambda _cell, _ask, value, error: found.append(error or encode(value)))
    cell = SimpleNamespace(kind=Adder, given={"peer": Ref("p"), "behind": Ref("b")})
    kernel = SimpleNamespace(cells={"adder": cell}, mailroom=mailroom)
    link, letter = SimpleNamespace(rights=rights, process="@a"), SimpleNamespace(id=1, body=encode(question))
    controls(kernel)[question.wire](link, "", "", letter)
    return found[0] if isinstance(found[0], Exception) else answer_decoder(type(question))(found[0])


def test_a_description_has_all_that_people_and_programs_need_to_write_a_message() -> None:
    kind = asked(Describe(node="adder"))
    add = kind.messages["Add"]

    assert (list(kind.messages), kind.passes_on, Refused.wire in kind.refusals) == (["Add"], ("behind", "spare"), True)
    assert (add.wire, add.about, add.answer, add.is_idempotent) == (Add.wire, "Adds a number.", "Sum", True)
    assert (add.listed(), str(add.layout)) == ("number: int, within: duration = 1s", "Add(number, within)")


def test_words_become_the_message_and_the_answer_gets_the_names_of_its_fields() -> None:
    written = asked(
        Write(node="adder", message="Add", words=(FieldArgument("", b'{"number": 1}'), FieldArgument("within", b"2s")))
    )
    shown = asked(Show(node="adder", message="Add", result=Encoded(encode(Sum(3)), (), None)))

    assert decoder(Add)(written.body) == Add(number=1, within=2 * 10**9)
    assert shown == ShownAnswer('{"total":3}', None)


def test_no_question_ends_the_process() -> None:
    exits = asked(Write(node="adder", message="Add", words=(FieldArgument("number", b"13"),)))
    damaged = asked(Show(node="adder", message="Add", result=Encoded(b"\xc1", (), None)))
    unknown = asked(Write(node="adder", message="Subtract", words=()))

    assert [type(each) for each in (exits, damaged, unknown)] == [Refused] * 3
    assert "Subtract" in str(unknown)
    assert isinstance(asked(Describe(node="nobody")), ActorStopped)
    assert isinstance(asked(GetContract(node="nobody")), ActorStopped)
    assert str(asked(Write(node="adder", message="Opaque", words=()))) == "Adder has no handler for 'Opaque'"


def test_a_program_learns_only_of_the_nodes_of_its_key() -> None:
    assert isinstance(asked(Describe(node="adder"), Rights("k", nodes=("other",))), Forbidden)
    assert asked(Describe(node="adder"), Rights("k", nodes=("adder",))).name == "Adder"


class Upload(Message[None]):
    content: bytes
    token: Secret
    title: str
    sizes: list[int] = []  # noqa: RUF012


def test_each_field_takes_a_file_by_its_type_and_an_error_shows_no_secret_argument() -> None:
    fields = [(each.takes, each.default) for each in described(Upload).fields]
    start = Upload(content=b"", token=Secret("s"), title="")
    changed = built(Upload, tuple(FieldArgument(name, b"null", None, True) for name in ("content", "title")), start)

    assert fields == [("bytes", None), ("secret", None), ("text", None), ("word", "[]")]
    assert (changed.content, changed.token.reveal(), changed.title) == (b"null", "s", "null")
    for is_secret in (False, True):
        with pytest.raises(UserError) as caught:
            built(Upload, (FieldArgument.of("sizes", "[hidden", is_secret=is_secret),), start)
        assert ("hidden" in str(caught.value)) != is_secret


def test_a_gateway_learns_the_nodes_behind_a_node_and_the_fields_of_a_published_message() -> None:
    output = WireValue(encode(Add(number=2)), (), None)
    rendered = asked(RenderOutput(node="adder", message="Add", is_published=True, output=output))

    assert msgspec.msgpack.decode(rendered)["number"] == 2
    assert asked(GetContract(node="adder")).behind == ("b",)
