"""A file that is imported under two names has each of its classes twice. The error says so."""

from __future__ import annotations

import pytest

from tests.cli.transcript import Place
from tests.support.scripts import own_modules
from zactor import Actor, Message, Ref, Unhandled, on

COUNTER = """\
from zactor import Actor, Message, on
class Add(Message[None]): ...
class Counter(Actor):
    @on
    def add(self, message: Add) -> None: ...
"""

FRONT = """\
import sys, pathlib
sys.path.append(str(pathlib.Path(__file__).parents[2]))
from zactor import Actor, Ref
from outer.inner.counter import Add
class Front(Actor):
    counter: Ref[Add]
"""

TOPOLOGY = """\
name: shop
nodes:
  counter: {kind: ./counter.py:Counter}
  front: {kind: ./front.py:Front, links: {counter: counter}}
"""


def test_check_names_both_modules_and_the_one_to_use():
    place = Place()
    try:
        folder = place.folder / "outer" / "inner"
        folder.mkdir(parents=True)
        for name, text in {"counter.py": COUNTER, "front.py": FRONT, "twice.yaml": TOPOLOGY}.items():
            (folder / name).write_text(text)
        said = place.run("zactor check outer/inner/twice.yaml").err
    finally:
        place.close()

    assert "counter.py is imported twice, as outer.inner.counter and as counter" in said
    assert "import it as counter everywhere" in said


sent = []


class Pass(Message[str]):
    pass


class Front(Actor):
    counter: Ref

    @on
    async def pass_on(self, message: Pass) -> str:
        try:
            return await self.ask(self.counter, sent[0])
        except Unhandled as error:
            return str(error)


def test_a_class_that_was_defined_again_is_named_to_its_sender(virtual):
    def define():
        class Add(Message[None]):
            pass

        return Add

    virtual.allow_failures("Add", "counter")
    handled, other = define(), define()

    def add(self, message): ...

    add.__annotations__ = {"message": handled, "return": None}
    virtual.add("counter", type("Counter", (Actor,), {"add": on(add)}), process="both")
    virtual.add("front", Front, process="both", counter="counter")
    sent[:] = [other()]

    assert "is another class; import its file under one name" in virtual.ask("front", Pass())


APP = """\
import enum
from zactor import Actor, Message, Ref, Topic, method, on
class Side(enum.Enum):
    LEFT = 1
class Ping(Message[list[Side]]):
    side: Side
class News(Message[None]):
    side: Side
class Front(Actor):
    back: Ref[Ping]
    news: Topic[News]
    @method
    async def go(self) -> bool:
        self.publish(self.news, News(side=Side.LEFT))
        while len(sides := await self.ask(self.back, Ping(side=Side.LEFT))) < 2:
            await self.sleep(0.01)
        return sides == [Side.LEFT] * 2
"""

BACK = """\
from zactor import Actor, on
from .app import News, Ping, Side
class Back(Actor{options}):
    _heard: list[Side] = []
    @on
    def news(self, message: News) -> None:
        self._heard = [message.side]
    @on
    def ping(self, message: Ping) -> list[Side]:
        return [each for each in (message.side, *self._heard) if each is Side.LEFT]
"""

SHARED = "processes: {both: {nodes: [front, back]}}"

NEIGHBOURS = """\
name: shop
nodes:
  front: {kind: ./app.py:Front, links: {back: back}}
  back: {kind: ./back.py:Back, subscribe: front}
"""


@pytest.mark.costly
@pytest.mark.parametrize(
    ("placement", "options"),
    [("", ""), (SHARED, ""), pytest.param(SHARED, ", durable=True", marks=pytest.mark.platform)],
)
def test_a_neighbour_that_imports_a_kind_relatively_gets_its_own_classes(placement, options):
    place = Place()
    files = {
        "__init__.py": "",
        "app.py": APP,
        "back.py": BACK.format(options=options),
        "both.yaml": NEIGHBOURS + placement,
    }
    try:
        (place.folder / "shop").mkdir()
        for name, text in files.items():
            (place.folder / "shop" / name).write_text(text)
        assert "import it as app everywhere" in place.run("zactor up -d shop/both.yaml").err
        asked = place.run("zactor ask front go")
        assert (asked.out.strip().lower(), asked.err) == ("true", "")
        place.run("zactor down")
        for name in ("front", "back"):
            with own_modules(place.folder):  # a replay imports the files into this process
                replayed = place.run(f"zactor replay -t shop/both.yaml {name}")
            assert replayed.code == 0, replayed.out + replayed.err
    finally:
        place.close()
