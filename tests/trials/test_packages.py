"""Installed packages get virtual clocks and random numbers in a simulation, and the same ones in its replay."""

import importlib
import random
import re
import sched
import sys
import threading
import time

import pytest

from zactor import Actor, method
from zactor.cli.main import run
from zactor.debug.replays.package_readings import UPTIME_NS, PackageReadings
from zactor.sim.guards.escapes import guarded
from zactor.sim.guards.package_world import PackageWorld
from zactor.sim.heap import WALL_NS
from zactor.testing import Simulated

PACKAGE = """\
import dataclasses, datetime, functools, random, sched, secrets, time, uuid
from time import clock_gettime, monotonic

def spin():
    end = clock_gettime(time.CLOCK_MONOTONIC) + 0.006
    while clock_gettime(time.CLOCK_MONOTONIC) < end:
        pass

def stamp():
    cards = list(range(9))
    random.shuffle(cards)
    clocks = monotonic(), clock_gettime(time.CLOCK_REALTIME), time.thread_time_ns(), datetime.datetime.now()
    clocks += Stored().read()
    return repr((clocks, cards, random.gauss(), random.Random().random(), uuid.uuid4(), secrets.token_hex()))

@dataclasses.dataclass
class Stored:
    made: float = dataclasses.field(default_factory=time.perf_counter)
    plain = time.monotonic
    static = staticmethod(time.monotonic)

    def read(self, timer=monotonic, *, named=time.process_time):
        direct = self.made, self.plain(), self.static(), timer(), named()
        return *direct, sched.scheduler().timefunc(), self.now, cached()

    @property
    def now(self, timer=time.monotonic):
        return timer()

@functools.lru_cache(maxsize=0)
def cached(timer=time.monotonic):
    return timer()

class Stopwatch:
    clock = time.monotonic

    def __init__(self):
        self.start = self.clock()

    def __call__(self):
        return self.clock() - self.start

    def by_default(self, clock=time.perf_counter):
        return clock() - self.start

    def directly(self):
        return time.monotonic() - self.start

def stopwatch(clock=time.monotonic):
    start = clock()
    return lambda: clock() - start

class WallStopwatch(Stopwatch):
    clock = time.time

    def by_default(self, clock=time.time):
        return clock() - self.start

def is_after(reading, clock=time.monotonic):
    return 0 < clock() - reading < 1e-5

GLOBAL_OBJECT = Stopwatch()
GLOBAL_WALL_OBJECT = WallStopwatch()
NESTED_OBJECTS = {"free": [Stopwatch()]}
GLOBAL_CLOSURE = stopwatch()
"""

APP = """\
import stamps
from zactor import *

class Clerk(Actor{options}):
    first: str = ""
    last: str = ""

    def on_start(self) -> None:
        self.first = stamps.stamp()

    @method
    {handler}
        self.last = stamps.stamp()
        return self.first + self.last

class User(Workload):
    clerk: {link}[Clerk]

    async def run(self) -> None:
        for _ in range(3):
            stamp = stamps.stamp() + await self.ask({target}, Clerk.stamp())
        self.bad_answer(stamp)
"""

PLAIN = "def stamp(self) -> str:"
REPLAY = ("-r", ".zactor/app/sim/seed-1")


@pytest.fixture
def write(tmp_path, monkeypatch):
    (tmp_path / "site-packages").mkdir()
    (tmp_path / "site-packages/stamps.py").write_text(PACKAGE)
    (tmp_path / "app.yaml").write_text(
        "name: app\nnodes: {clerk: {kind: ./stamping.py:Clerk}}\nsim: {workload: ./stamping.py:User}\n"
        "nemesis: [{at: 9s, do: kill, node: clerk}]\n"
    )
    monkeypatch.syspath_prepend(tmp_path / "site-packages")
    monkeypatch.chdir(tmp_path)

    def write(handler=PLAIN, options="", target="self.clerk"):
        link = "Keyed" if "keyed" in options else "Ref"
        (tmp_path / "stamping.py").write_text(APP.format(handler=handler, options=options, target=target, link=link))

    yield write
    for name in ("stamps", "stamping"):
        sys.modules.pop(name, None)


@pytest.mark.parametrize(
    ("actor", "parts"),
    [
        ("clerk", {}),
        ("@client-0", {}),
        ("clerk", {"handler": f"async {PLAIN}\n        await self.in_thread(stamps.stamp)"}),
        pytest.param("clerk", {"options": ", durable=True"}, marks=pytest.mark.platform),
        pytest.param(
            "clerk:a",
            {"options": ", durable=True, keyed=True", "target": "self.clerk['a']"},
            marks=pytest.mark.platform,
        ),
    ],
)
def test_a_seed_repeats_and_its_replay_gives_packages_what_they_had(write, capsys, actor, parts):
    write(**parts)
    assert run(["sim", "app.yaml", "--seed", "1"]) == 3
    said = capsys.readouterr()
    assert "UUID" in said.out
    assert "does not repeat" not in said.err

    assert run(["replay", actor, *REPLAY]) == 0
    assert run(["replay", actor, *REPLAY, "--changes"]) == 0


@pytest.mark.parametrize(("change", "code"), [("'other'", 4), ("(before(), before())[0]", 0)])
def test_a_replay_shows_no_change_that_the_run_never_had(write, capsys, change, code):
    write()
    run(["sim", "app.yaml", "--seed", "1"])
    patch = f"lambda: {change} if __import__('sys')._getframe(1).f_code.co_name == 'stamp' else before()"
    package = sys.modules["stamps"]
    package.stamp = eval(patch, {"before": package.stamp})

    assert run(["replay", "clerk", *REPLAY, "--changes"]) == 4
    assert "last: '' ->" not in capsys.readouterr().out
    assert run(["replay", "clerk", *REPLAY]) == code


@pytest.mark.costly
@pytest.mark.parametrize("jobs", ["1", "2"])
def test_a_spinning_handler_gets_one_warning_with_its_line(write, capfd, jobs):
    write(handler=f"{PLAIN}\n        stamps.spin()")

    run(["sim", "app.yaml", "--seeds", "1..2", "-j", jobs, "--record", "off"])

    said = capfd.readouterr()
    assert len(re.findall(r"stamping.py:13: .* spin on the clock.*stamps.py:6", said.err)) == 1
    assert said.out.count("UUID") >= 2


def test_the_rarer_clocks_are_virtual_and_no_escape():
    with guarded(now_ns=lambda: 5 * 10**9) as escapes:
        steady = [time.process_time(), time.thread_time(), time.clock_gettime(time.CLOCK_MONOTONIC)]
        wall_s = time.clock_gettime(time.CLOCK_REALTIME)
        dates = time.gmtime(), time.localtime(None), time.ctime(), time.asctime(), time.strftime("%c")
        given = time.gmtime(0).tm_year, random.Random(1).random()

    local = time.localtime(wall_s)
    assert 5 < steady[0] < steady[1] < steady[2] < 5.001
    assert round(wall_s) == WALL_NS // 10**9 + 5
    assert dates == (time.gmtime(wall_s), local, time.ctime(wall_s), time.ctime(wall_s), time.strftime("%c", local))
    assert (given, escapes) == ((1970, random.Random(1).random()), [])


def test_a_clock_that_an_import_has_stored_is_virtual_only_in_the_simulation(write):
    import stamps

    for _ in range(2):
        with guarded() as escapes:
            readings = stamps.Stored().read()

        assert all(0 < each - UPTIME_NS / 1e9 < 1e-5 for each in readings)
        assert (len(set(readings)), escapes) == (8, [])
        assert stamps.Stored.plain is stamps.Stored.static is sched.scheduler().timefunc is time.monotonic


def test_the_time_of_an_object_that_an_import_has_made_does_not_jump_back(write):
    import stamps

    with guarded():
        for watch in (stamps.GLOBAL_OBJECT, stamps.NESTED_OBJECTS["free"][0]):
            assert 0 < watch() < watch.by_default() < watch.directly() < watch()
        assert stamps.GLOBAL_CLOSURE() > 0
        assert 0 < stamps.Stopwatch()() < 1e-5
        assert 0 < stamps.stopwatch()() < 1e-5


@pytest.mark.parametrize("name", ["GLOBAL_OBJECT", "GLOBAL_WALL_OBJECT"])
def test_a_global_object_keeps_the_real_clock_of_its_class(write, name):
    import stamps

    watch = getattr(stamps, name)
    with guarded(now_ns=lambda: 60 * 10**9):
        in_first_run = watch()
    with guarded():
        in_second_run = watch()

    assert 0 < in_first_run <= in_second_run <= watch()


@pytest.mark.parametrize("read", ["by_default", "directly"])
def test_the_time_of_a_global_object_with_two_clocks_goes_on_in_later_runs(write, read):
    import stamps

    watch = stamps.GLOBAL_OBJECT
    times = []
    for now_ns in (60 * 10**9, 0, 5 * 10**9):
        with guarded(now_ns=lambda now_ns=now_ns: now_ns):
            times += [watch(), getattr(watch, read)(), watch()]
            assert stamps.is_after(stamps.Stopwatch().start)

    assert times == sorted(times)
    assert times[-1] - times[1] == pytest.approx(5, abs=0.01)


def test_the_time_of_an_object_that_only_tests_use_does_not_jump_back(write):
    import stamps

    times = []
    for seconds in (60, 1):
        with Simulated(1) as stage:
            stage.run(seconds)
            times.append(stamps.NESTED_OBJECTS["free"][0]())
            assert stamps.GLOBAL_WALL_OBJECT.by_default() > 0

    assert times == sorted(times)


class Timed(Actor):
    class_name: str = "Stopwatch"

    def on_start(self) -> None:
        self.watch = getattr(sys.modules["stamps"], self.class_name)()

    @method
    def elapsed_s(self, read: str) -> float:
        return getattr(self.watch, read)()


@pytest.mark.parametrize("read", ["__call__", "by_default", "directly"])
def test_the_test_and_the_actor_get_the_same_time_from_a_stored_clock(write, read):
    importlib.import_module("stamps")

    with Simulated(1) as stage:
        timed = stage.add("timed", Timed)
        stage.ask(timed, Timed.elapsed_s(read))
        stage.run(60)
        in_test = getattr(stage.actor(timed).watch, read)()

        assert 60 < in_test < stage.ask(timed, Timed.elapsed_s(read)) < 62


def test_a_test_that_sleeps_advances_the_stored_clocks_and_keeps_its_own_real_clock(write):
    import stamps

    before_ns = time.time_ns()
    with Simulated(1):
        watch = stamps.Stopwatch()
        time.sleep(0.01)

        assert 0.01 < watch() < 0.0101
        assert time.time_ns() > before_ns
        assert time.monotonic_ns() < UPTIME_NS


def test_each_wait_of_a_test_counts_for_its_own_clocks_but_not_for_an_object_of_an_actor(write):
    import stamps

    with Simulated(1) as stage:
        stage.ask(stage.add("timed", Timed), Timed.elapsed_s("__call__"))
        of_actor = stage.actor("timed").watch
        before_s = of_actor()
        threading.Event().wait(0.01)
        assert of_actor() - before_s < 1e-5

        for own in (stamps.Stopwatch(), stamps.stopwatch()):
            before_s = own()
            threading.Event().wait(0.01)
            assert own() - before_s > 0.009


def test_a_stored_wall_clock_is_real_for_a_test_unless_an_actor_has_read_it(write):
    import stamps

    before_s = time.time()
    with Simulated(1) as stage:
        stage.ask(stage.add("timed", Timed, class_name="WallStopwatch"), Timed.elapsed_s("__call__"))
        stage.run(60)

        assert 60 < stage.actor("timed").watch() < 62
        assert before_s <= stamps.WallStopwatch().start <= time.time()


def test_a_package_that_stores_no_clock_counts_from_zero_like_the_actors(write, tmp_path):
    (tmp_path / "site-packages/direct.py").write_text("import time\ndef now(): return time.monotonic_ns()")
    importlib.invalidate_caches()
    direct = importlib.import_module("direct")
    del sys.modules["direct"]

    with guarded(now_ns=lambda: 5_000):
        assert direct.now() == 6_000


def test_a_made_up_time_follows_the_stored_clock_of_its_recording():
    start_ns = UPTIME_NS
    readings = PackageReadings()
    readings.begin_turn([{"clock": start_ns + 5_000}], 0)

    times = [readings.take({"clock": made_up}, is_exact=False)["clock"] for made_up in (UPTIME_NS, UPTIME_NS + 1, 2)]

    assert times == [start_ns + 5_000, start_ns + 5_001, 5_002]


def test_a_sleep_that_is_stored_beside_a_clock_advances_that_clock():
    with guarded():
        events = sched.scheduler()
        start = events.timefunc()
        events.enter(2, 0, int)
        events.run()

        assert 2 <= events.timefunc() - start < 2.001


def test_stored_seeds_keep_their_times_and_numbers():
    world = PackageWorld(lambda: 0, 7, pytest.fail)

    def drawn(rng):
        return rng.gauss(), rng.randrange(10**30), rng.gauss(), rng.randbytes(9), rng.random()

    assert [world.monotonic_ns(step) for step in (1000, 1, 1, 1000)] == [1000, 1001, 1002, 2000]
    assert drawn(world.rng) == drawn(random.Random("7/libraries"))
