"""Classes and calls that are wrong get a message with cause and fix."""

from __future__ import annotations

import asyncio
import importlib
import sys
import textwrap
import types

import pytest

from tests.stateful.workflows.kinds import Approve, Go, Note, Place, Release, Reserve, Scripted, calls, charge
from zactor import NotStorable, Refused, TooLarge, start_of
from zactor.sansio.loop.driven import DrivenLoop
from zactor.sim.guards.determinism import escapes_in

HEAD = """
import asyncio, os, random, time, uuid
from zactor import *
from dataclasses import dataclass, field
from tests.stateful.workflows import kinds
from tests.stateful.workflows.kinds import Approve, Go, Note, Reject, Reserve
class Lines(Stream[str]): ...
"""


@pytest.fixture
def module_of(tmp_path, monkeypatch):
    def module_of(source):
        (tmp_path / "flow.py").write_text(HEAD + textwrap.dedent(source))
        monkeypatch.syspath_prepend(tmp_path)
        return importlib.import_module("flow")

    yield module_of
    sys.modules.pop("flow", None)


@pytest.mark.parametrize(
    ("body", "text"),
    [
        ("def run(self, go: Go): ...", "must have the form `async def run"),
        ("async def run(self): ...", "must have the form `async def run"),
        ("async def run(self, go): ...", "`go` must be annotated with a Message class"),
        ("async def run(self, go: int): ...", "`go` must be annotated with a Message class"),
        ("def on_start(self): ...", "does all its work in `run`"),
        ("@on\n    def note(self, message: Note) -> None: ...", "with await self.receive"),
        ("async def run(self, go: Go): await self.receive(Reserve)", r"declare it as a Message\[None\]"),
        ("async def run(self, go: Go): await self.receive(Late)\nclass Late(Message[None]): ...", "define it before"),
        ("class Plain(Workflow, durable=False): ...", "always durable and keyed"),
        ("class Single(Workflow, keyed=False): ...", "always durable and keyed"),
        ("async def run(self, go: Lines): ...", "`go` must be annotated with a Message class"),
        ("nightly = Schedule('0 3 * * *', Go())", "Schedule takes a Cron"),
        ("signals = int", "receives int, but a signal"),
        ("signals = (1,)", "receives 1, but a signal"),
        ("run = 1", "^Flow.run must have the form"),
        ("checkpoint = 1", "flow.py:.*Flow has checkpoint"),
        ("@on\n    def peek(self, message: GetStatus) -> RunStatus: ...", "already uses GetStatus"),
        ("@on\n    async def peek(self, message: Reserve) -> int: ...", "write a plain `@on def`"),
        ("_seen: list = field(default_factory=list)\nclass Heir(dataclass(Flow)): ...", "_seen has a default"),
        ("seen: list = field(default_factory=list, init=False)\nclass Heir(dataclass(Flow)): ...", "never calls"),
        ("def sleep(self): ...", "defines sleep, but a workflow reserves this name"),
        ("first: int = 1", "defines first, but a workflow reserves this name"),
    ],
)
def test_a_class_that_cannot_be_a_workflow_is_refused(module_of, body, text):
    with pytest.raises((TypeError, NameError), match=text):
        module_of(f"class Flow(Workflow):\n    {body}\n")


def test_signals_are_found_in_methods_unions_and_helpers_also_later_ones(module_of):
    flow = module_of("""
        class Declared(Message[None]): ...
        class Base(Workflow):
            __slots__ = ("_cache", "unset")
            _cache: dict
            total = property(print, print)
            nightly = Schedule(Cron("0 3 * * *"), Go())
            async def decision(self):
                return await self.receive(Approve | kinds.Reject, timeout_s=5)
        class Flow(Base):
            signals = (Declared,)
            count: int
            async def run(self, go: Go):
                await later(self)
        async def later(flow):
            return [await flow.receive(Note) for _ in "ab"]
    """).Flow
    assert {each.__name__ for each in flow.__zactor_run_messages__.signals} == {"Approve", "Reject", "Note", "Declared"}
    assert {"log", "should_continue_as_new", "after"} <= {name for name in dir(flow) if hasattr(flow, name)}


def test_a_workflow_may_have_a_method_named_like_its_table_of_messages(module_of, virtual):
    flow = module_of("""
        class Flow(Workflow):
            def _run_messages(self):
                return "mine"
            async def run(self, go: Go):
                return self._run_messages()
    """).Flow
    virtual.add("flows", flow, shards=1)

    virtual.start("flows:1", Go())

    assert virtual.result("flows:1") == "mine"


def test_check_finds_the_usual_causes_of_a_run_that_differs(module_of):
    flow = module_of("""
        def fetch():
            return open("x").read(), time.time()
        class Flow(Workflow):
            def own(self):
                return uuid.uuid4()
            async def run(self, go: Go):
                await self.step(fetch), self.step(self.own), self.step(lambda: random.random())
                names = {"a", "b"}
                for name in sorted(names):
                    await self.step(fetch, time.time(), uuid.uuid4(), os.environ["A"], hash(name))
                await asyncio.gather(*[self.step(fetch) for name in names])
    """).Flow
    found = {each.message.partition(":")[0]: each.hint for each in escapes_in(flow)}
    assert list(found) == ["time.time", "uuid.uuid4", "os.environ", "hash", "the order of a set"]


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("async with asyncio.TaskGroup(), asyncio.timeout(1): await asyncio.create_task(asyncio.sleep(1))", ""),
        ("await self.patiently(fetch), await twice(self, function=functools.partial(fetch))", ""),
        ("await self.patiently(lambda: time.time())", ""),
        ("for each in (fetch, uuid.uuid4): await self.patiently(each)", ""),
        ("await self.patiently(fetch), fetch()", "time.time"),
        ("await self.patiently(functools.partial(print, fetch()))", "time.time"),
        ("await self.also_itself(fetch)", "time.time"),
        ("now = time.time(); await self.step(lambda: now)", "time.time"),
        ("self.draw()", "uuid.uuid4"),
        ("await asyncio.open_unix_connection('path')", "asyncio.open_unix_connection"),
        ("await asyncio.to_thread(print)", "asyncio.to_thread"),
        ("await asyncio.get_running_loop().run_in_executor(None, print)", "loop.run_in_executor"),
        ("await asyncio.create_subprocess_exec('true')", "asyncio.create_subprocess_exec"),
        ("await PLACES.acquire()", "the global Semaphore PLACES"),
    ],
)
def test_check_accepts_tasks_and_what_only_runs_as_a_step(module_of, line, expected):
    flow = module_of(f"""
        import functools
        PLACES = asyncio.Semaphore()
        def fetch():
            return time.time()
        async def twice(flow, function):
            return [await flow.patiently(function) for _ in "ab"]
        class Flow(Workflow):
            def draw(self):
                return uuid.uuid4()
            def own(self):
                return self.draw()
            async def patiently(self, function):
                self.log.info("trying", name=function.__name__)
                return await self.step(function, retries=10)
            async def also_itself(self, function):
                return function(), await self.step(function)
            async def run(self, go: Go):
                await self.patiently(self.own)
                {line}
    """).Flow
    assert "".join(each.message.partition(":")[0] for each in escapes_in(flow)) == expected


def test_check_finds_a_run_that_looks_at_files_or_calls_a_service_itself(module_of):
    flow = module_of("""
        import pathlib, sqlite3
        from urllib.request import urlopen
        class Flow(Workflow):
            async def run(self, go: Go):
                await self.step(urlopen, "url"), self.step(os.path.exists, "flag")
                return os.path.exists("flag"), pathlib.Path("flag").is_file(), urlopen("url"), sqlite3.connect("db")
    """).Flow
    found = [each.message.partition(":")[0] for each in escapes_in(flow)]
    assert found == ["os.path.exists", "pathlib.Path.is_file", "urllib.request.urlopen", "sqlite3.connect"]


async def throw(error):
    raise error


async def returns_a_socket(self, go):
    return object()


async def tells_a_wrong_field(self, go):
    self.tell(self.stock["tea"], Release())
    self.tell(self.other, Note(text=1))


async def forgets_a_step_that_fails(self, go):
    self.step(int, "x")


@pytest.mark.parametrize(
    ("run", "text"),
    [
        (lambda self, go: asyncio.to_thread(print), "give the function to self.step"),
        (returns_a_socket, "the result of Scripted.run cannot be stored"),
        (tells_a_wrong_field, "Note.text"),
        (forgets_a_step_that_fails, "ValueError: invalid literal"),
        (lambda self, go: self.step(str(1)), "do not call the function yourself"),
        (lambda self, go: self.step(charge, 1, retries=-1), "retries=-1; expected a whole number"),
        (lambda self, go: self.step(charge, 1, timeout_s=0), "expected seconds above 0"),
        (lambda self, go: self.sleep("1h"), "expected seconds as a number"),
        (lambda self, go: self.sleep(float("nan")), "expected seconds as a number"),
        (lambda self, go: self.receive(Reserve), "write `signals = (Reserve,)`"),
        (lambda self, go: self.ask("stock:tea", Reserve()), "takes a Ref and a Message"),
        (lambda self, go: self.gather([]), "write self.gather(*items)"),
        (lambda self, go: self.gather(1), "not a int: give it to self.step"),
        (lambda self, go: self.ask(self.other, 1), "takes a Ref and a Message"),
        (lambda self, go: self.receive(1), "1 is not known as a signal"),
        (lambda self, go: self.step(lambda: self.emit(1)), "write attempt.emit(item)"),
        (lambda self, go: asyncio.create_task(1), "a coroutine was expected"),
        (lambda self, go: asyncio.current_task(), "a task cannot await itself"),
        (lambda self, go: asyncio.Future(loop=DrivenLoop()), "a Future of another event loop"),
        (
            lambda self, go: asyncio.sleep(1, asyncio.get_running_loop().call_soon(sys.exit)),
            "callback raised SystemExit",
        ),
        (lambda self, go: asyncio.gather(*asyncio.as_completed(iter([asyncio.sleep(1)]))), "make tasks first"),
        (lambda self, go: OSError().code, "has only attributes that can be stored"),
        (lambda self, go: self.sleep(int(self.patched("x" * 2**20))), "at most 1 MiB is stored"),
        (lambda self, go: self.sleep(5).cancel(), "only a step can be cancelled"),
        (lambda self, go: self.first(), "at least one"),
        (lambda self, go: self.call(charge), "only by self.step"),
        (lambda self, go: self.after(1, Go()), "has no timers"),
        (lambda self, go: self.continue_as_new(Approve()), "takes a Go, not a Approve"),
        (lambda self, go: self.step(lambda: self.tell(self.other, Go())), "not in the function of a step"),
        (lambda self, go: throw(BaseException()), "the run raised BaseException"),
        (lambda self, go: asyncio.gather(*asyncio.as_completed([self.sleep(1), asyncio.gather()])), "tasks first"),
        (lambda self, go: asyncio.get_running_loop().call_exception_handler({"exception": OSError("own")}), "own"),
        (lambda self, go: asyncio.sleep(1, (loop := asyncio.get_running_loop()).call_soon(loop.stop)), "of its own"),
        (lambda self, go: go.missing, "has no attribute 'missing'."),
        (lambda self, go: types.coroutine(lambda: (yield 1))(), "int of another event loop"),
        (lambda self, go: throw(ExceptionGroup("without tasks", [Refused()])), "ExceptionGroup"),
        (lambda self, go: throw(RuntimeError("it is bound to a different event loop")), "give none to a step"),
        (lambda self, go: self.gather(asyncio.gather(), self.step(asyncio.Queue().put, 1)), "gets the run's Queue"),
        (lambda self, go: sys.exit(3), "SystemExit: 3"),
    ],
)
def test_a_wrong_call_parks_the_run_and_names_the_fix(runs, run, text):
    runs.stage.allow_failures(BaseException, "runs")  # each case raises something else, and the test reads its text
    runs.begin(run)
    status = runs.status()
    assert (status.status, text in f"{status.error}.", runs.left()) == ("parked", True, 10), status
    assert status.place.startswith(("test_bad_input.py:", "kinds.py:"))


@pytest.mark.parametrize(
    ("value", "error"), [(object(), NotStorable), (b"x" * 10**6, TooLarge)], ids=["object", "large"]
)
def test_a_result_that_cannot_be_stored_fails_its_step_by_name_and_is_not_tried_again(runs, value, error):
    def download():
        calls.append(("download", 0, ""))
        return value

    async def run(self, go):
        try:
            await self.step(download, retries=5)
        except error as problem:
            return str(problem)

    runs.stage.allow_failures((NotStorable, TooLarge), "runs")
    assert runs.finish(run).startswith("the result of the step download ")
    assert len(calls) == 1


def test_a_start_with_another_message_is_refused_and_stores_nothing(virtual, runs):
    for message, text in ((Approve(), "begins with Go, not Approve"), (Place(), "not Place")):
        with pytest.raises(Refused, match=text):
            virtual.ask("runs:1", start_of(message))
    assert virtual.keys("runs") == []


def test_a_stage_takes_settings_as_a_topology_writes_them(virtual, shards):
    with pytest.raises(TypeError, match=r"Scripted: the setting retention: .*expected a duration"):
        virtual.add("runs", Scripted, retention="soon")
    virtual.add("runs", Scripted, shards=1, retention="1h")
    shards.begin(lambda self, go: self.step(charge, 1))
    virtual.run(3599)
    assert virtual.keys("runs") == ["1"]
    virtual.run(2)
    assert virtual.keys("runs") == []
