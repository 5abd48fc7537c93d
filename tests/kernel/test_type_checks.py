"""A value of the wrong type is refused between processes. Within one it is delivered, with one warning."""

from typing import Any

import pytest

from tests.support.core_alone import HAS_PLATFORM, KEYED
from zactor import Actor, Failure, Message, Ref, Topic, Unhandled, on
from zactor.kernel.type_checks import CHECKED_COUNT, warn_if_too_large


class Put(Message[None]):
    pieces: int


class Price(Message[int]):
    item: str


class Pieces(Message[str]):
    pass


class Call(Message[None]):
    function: Any


class Halve(Message[str]):
    pieces: int
    how: str = "tell"
    target: str = "stock"


class Lookup(Message[str]):
    item: str
    target: str = "stock"


class Shelf(Actor):
    pieces: float = 0

    @on
    def put(self, message: Put) -> None:
        self.pieces += message.pieces

    @on
    def price(self, message: Price) -> int:
        return {"tea": 250}.get(message.item)

    @on
    def report(self, message: Pieces) -> str:
        return f"{self.pieces:g}"


class Stock(Shelf):
    pieces: float = 0

    @on
    def call(self, message: Call) -> None:
        message.function()


class DurableStock(Shelf, durable=HAS_PLATFORM):
    pieces: float = 0


class KeyedStock(Shelf, **KEYED):
    pieces: float = 0


class Shop(Actor):
    puts: Topic[Put]

    @on
    async def halve(self, message: Halve) -> str:
        half = message.pieces // 2 if message.pieces % 2 == 0 else message.pieces / 2
        target = self.spawn(Stock, "own") if message.target == "own" else Ref(message.target)
        try:
            if message.how == "tell":
                self.tell(target, Put(pieces=half))
            elif message.how == "send":
                await self.send(target, Put(pieces=half))
            elif message.how == "publish":
                self.publish(self.puts, Put(pieces=half))
            elif message.how == "call":
                self.tell(target, Call(function=lambda: None))
            else:
                await self.ask(target, Put(pieces=half))
        except Unhandled as error:
            return str(error)
        return await self.ask(target, Pieces())

    @on
    async def lookup(self, message: Lookup) -> str:
        try:
            return str(await self.ask(Ref(message.target), Price(item=message.item)))
        except Failure as error:
            return str(error)


def open_shop(virtual, kind=Stock, process="both"):
    virtual.add("shop", Shop, process="both")
    virtual.add("stock", kind, process=process, **({"shards": 1} if kind is KeyedStock else {}))
    return "stock:a" if kind is KeyedStock else "stock"


KINDS = [Stock, DurableStock, pytest.param(KeyedStock, marks=pytest.mark.platform)]


@pytest.mark.parametrize("kind", KINDS)
class TestBetweenProcesses:
    @pytest.mark.parametrize("how", ["tell", "send"])
    def test_a_wrong_field_reaches_no_handler(self, virtual, kind, how):
        virtual.allow_failures("Put", "stock")
        target = open_shop(virtual, kind, "apart")

        assert virtual.ask("shop", Halve(pieces=4, how=how, target=target)) == "2"
        assert virtual.ask("shop", Halve(pieces=5, how=how, target=target)) == "2"

    def test_an_asker_hears_of_its_wrong_field(self, virtual, kind):
        virtual.allow_failures("Put", "stock")
        target = open_shop(virtual, kind, "apart")

        assert "Expected `int`, got `float`" in virtual.ask("shop", Halve(pieces=5, how="ask", target=target))

    def test_a_forgotten_return_fails_the_ask(self, virtual, kind):
        virtual.allow_failures("Price", "stock")
        target = open_shop(virtual, kind, "apart")

        assert virtual.ask("shop", Lookup(item="tea", target=target)) == "250"
        assert "Expected `int`, got `None`" in virtual.ask("shop", Lookup(item="milk", target=target))


@pytest.mark.parametrize("kind", KINDS)
class TestWithinAProcess:
    @pytest.mark.parametrize("how", ["tell", "send", "ask"])
    def test_a_wrong_field_is_delivered_with_one_warning(self, virtual, kind, how):
        target = open_shop(virtual, kind)

        assert virtual.ask("shop", Halve(pieces=5, how=how, target=target)) == "2.5"
        assert virtual.ask("shop", Halve(pieces=3, how=how, target=target)) == "4"
        assert [fields["message"] for fields in virtual.logged("wrong_type")] == ["Put"]
        assert not virtual.kernel("both").dead

    def test_a_wrong_answer_is_delivered_with_one_warning(self, virtual, kind):
        target = open_shop(virtual, kind)

        assert virtual.ask("shop", Lookup(item="milk", target=target)) == "None"
        assert virtual.ask("shop", Lookup(item="milk", target=target)) == "None"
        assert [fields["answer_to"] for fields in virtual.logged("wrong_type")] == ["Price"]

    def test_an_unhandled_message_names_only_the_handlers_of_the_class(self, virtual, kind):
        virtual.allow_failures("Lookup", "stock")
        target = open_shop(virtual, kind)
        wait = virtual.actor("shop").ask(Ref(target), Lookup(item="tea"))
        virtual.run(1)

        assert str(wait.error).replace("Call, ", "").endswith(" handles Pieces, Price, Put, not Lookup")


@pytest.mark.parametrize(("process", "pieces", "dead"), [("both", "4.5", {}), ("apart", "2", {"undecodable": 1})])
def test_a_wrong_field_reaches_only_a_subscriber_in_the_same_process(virtual, process, pieces, dead):
    virtual.allow_failures("Put")
    open_shop(virtual, process=process)
    virtual.subscribe("stock", "shop.puts")
    virtual.run(0.1)

    assert virtual.ask("shop", Halve(pieces=4, how="publish")) == "2"
    assert virtual.ask("shop", Halve(pieces=5, how="publish")) == pieces
    assert virtual.kernel(process).dead == dead


def test_the_warning_names_the_class_the_receiver_and_the_reason(virtual):
    open_shop(virtual)
    virtual.ask("shop", Halve(pieces=1))

    because = "Expected `int`, got `float` - at `$[0]`"
    assert virtual.logged("wrong_type", "shop") == [{"message": "Put", "to": "stock", "because": because}]


def test_a_class_whose_first_messages_were_right_takes_the_fast_path(virtual):
    open_shop(virtual)
    for _ in range(CHECKED_COUNT):
        virtual.ask("shop", Halve(pieces=0))

    assert virtual.ask("shop", Halve(pieces=1)) == "0.5"
    assert not virtual.logged("wrong_type")


def test_a_message_to_a_child_is_not_checked(virtual):
    open_shop(virtual)

    assert virtual.ask("shop", Halve(pieces=1, target="own")) == "0.5"
    assert not virtual.logged("wrong_type")


def test_a_function_is_delivered_within_a_process_with_one_warning(virtual):
    open_shop(virtual)
    virtual.ask("shop", Halve(pieces=0, how="call"))
    virtual.ask("shop", Halve(pieces=0, how="call"))

    assert not virtual.kernel("both").dead
    assert [fields["message"] for fields in virtual.logged("value_cannot_travel")] == ["Call"]


@pytest.mark.parametrize(("receiver", "size_max", "count"), [("stock", 9, 1), ("stock", 10, 0), ("shop", 9, 0)])
def test_a_check_of_the_size_warns_only_between_nodes_and_not_of_types(virtual, monkeypatch, receiver, size_max, count):
    monkeypatch.setattr("zactor.kernel.type_checks.MESSAGE_SIZE_MAX", size_max)
    open_shop(virtual)
    cells = virtual.kernel("both").cells

    warn_if_too_large(Put, Put(pieces=0.5), cells["shop"], cells[receiver])  # 10 bytes

    assert (len(virtual.logged("value_cannot_travel")), virtual.logged("wrong_type")) == (count, [])
