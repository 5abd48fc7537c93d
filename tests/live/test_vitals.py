"""A process finds its actors' longest containers without running their code, and samples itself whatever happens."""

import json
from collections import OrderedDict, deque

import pytest

from tests.live.running import Launched, eventually, tried, zactor
from zactor import Actor, method
from zactor.live.monitoring.vitals import VISITS_MAX, ActorVisitor, container_lengths
from zactor.recording.vitals import AttributeLength, vitals_in


class Hoarder(Actor):
    def on_start(self):
        self.things = []

    @method
    def hoard(self, count: int) -> None:
        self.things += range(count)

    @method
    def breed(self, count: int) -> None:
        for number in range(count):
            self.spawn(Hoarder, name=f"c{number}")


def visitor_of(stage):
    return ActorVisitor(stage.kernel("p").cells)


def test_only_builtin_containers_count_and_no_code_of_the_user_runs():
    def fail(*_arguments):
        raise AssertionError("the user's code has run")

    class Own:
        __len__ = __getattribute__ = fail

    class OwnList(list):
        __len__ = __getattribute__ = fail

    class Holder:
        __slots__ = ("__dict__", "empty", "slot")
        __getattribute__ = fail
        lazy = property(fail)

    holder = Holder()
    holder.slot = deque("abc")
    holder.ordered = OrderedDict(a=1)
    holder.derived = OwnList("ab")
    holder.own = Own()
    holder.password = "secret"

    assert dict(container_lengths(holder)) == {"slot": 3, "ordered": 1, "derived": 2}


def test_a_sample_visits_few_actors_and_keeps_following_the_longest_container(virtual):
    virtual.add("a", Hoarder, process="p")
    virtual.ask("a", Hoarder.breed(count=3 * VISITS_MAX))
    last = f"a/c{3 * VISITS_MAX - 1}"
    virtual.ask(last, Hoarder.hoard(count=500))
    visitor = visitor_of(virtual)

    tops = [visitor.visit()[1][0] for _ in range(3)]
    virtual.ask(last, Hoarder.hoard(count=1))

    assert tops == [*[AttributeLength("a", "(children)", 3 * VISITS_MAX)] * 2, AttributeLength(last, "things", 500)]
    assert visitor.visit()[1][0] == AttributeLength(last, "things", 501)


@pytest.mark.platform
@pytest.mark.parametrize(("options", "address"), [({"durable": True, "keyed": True}, "a:17"), ({"durable": True}, "a")])
def test_durable_actors_and_entities_are_visited(virtual, options, address):
    class Basket(Actor, **options):
        items: list[int] = []  # noqa: RUF012 - the default of a durable attribute

        @method
        def fill(self) -> None:
            self.items += range(300)

    virtual.add("a", Basket, process="p")
    virtual.ask(address, Basket.fill())

    assert AttributeLength(address, "items", 300) in visitor_of(virtual).visit()[1]


APP = """\
import os, resource
from zactor import Actor, method
class Leak(Actor):
    @method
    def leak(self) -> None:
        self.ballast = bytearray(b"x") * (64 << 20)
        self.files = []
        resource.setrlimit(resource.RLIMIT_NOFILE, (200, 200))
        while True:
            try:
                self.files.append(os.open(os.devnull, os.O_RDONLY))
            except OSError:
                pass
"""


@pytest.mark.live
@pytest.mark.extra
def test_a_blocked_process_without_descriptors_is_sampled_and_the_samples_outlast_its_kill(tmp_path):
    (tmp_path / "app.py").write_text(APP)
    with Launched(tmp_path, "name: leaky\nnodes: {leak: {kind: ./app.py:Leak}}\n") as launched:
        launched.ready()
        shown = json.loads(zactor("top", "--json", "--interval", "100ms", folder=tmp_path).stdout)
        (path,) = tmp_path.rglob("leak.vitals")
        tried("ask", "leak", "leak", "--timeout", "100ms", folder=tmp_path)

        def at_the_limit():
            return [each for each in vitals_in(path.parent).get("leak", ()) if each.files == each.files_max == 200]

        eventually(at_the_limit)
        zactor("kill", "leak", folder=tmp_path)

    signs = at_the_limit()[0]
    assert shown["cpu"] is not None
    assert signs.memory_bytes > shown["memory_bytes"] + (60 << 20)
    assert [each.name for each in signs.longest[:2]] == ["ballast", "files"]


HUNG_DISK = """
import os, threading, time
from zactor import Actor, method

class Keeper(Actor, durable=True):
    count: int = 0

    @method
    def add(self) -> int:
        self.count += 1
        return self.count

    @method
    def is_sampled(self) -> bool:
        return bool(sampled)

    @method
    def hang(self) -> None:
        os.statvfs = lambda _path: time.sleep(3600)

sampled = []
real = os.statvfs

def statvfs(path):
    figures = real(path)
    if threading.current_thread() is not threading.main_thread() and os.path.isdir(path):
        sampled.append(path)
    return figures

os.statvfs = statvfs
"""


@pytest.mark.extra
def test_a_disk_that_hangs_when_asked_for_its_space_blocks_neither_top_nor_the_health_check(tmp_path):
    (tmp_path / "app.py").write_text(HUNG_DISK)
    with Launched(tmp_path, "name: hung\nnodes: {keeper: {kind: ./app.py:Keeper}}\n") as launched:
        launched.ready()
        eventually(lambda: "true" in zactor("ask", "keeper", "is_sampled", folder=tmp_path).stdout)
        zactor("ask", "keeper", "hang", folder=tmp_path)

        shown = json.loads(zactor("top", "--json", "--interval", "2s", folder=tmp_path).stdout)

        assert shown["cpu"] is not None
        assert zactor("ask", "keeper", "add", folder=tmp_path).stdout.strip() == "1"
