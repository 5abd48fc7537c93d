"""Under whose name a process logs printed text, breakpoints, and failed callbacks and threads. The world is a fake."""

import asyncio
import contextlib
import io
import sys
import threading
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from zactor.live.interpreter.breakpoints import go_on_at_breakpoints
from zactor.live.loop import NodeLoop
from zactor.live.output import speakers, stdout


@pytest.fixture
def world(monkeypatch):
    """The only world of this process. The entity `ada` has the turn, and `events` is the log."""
    world = Mock(thread=threading.get_ident(), wall_ns=int, events=[])
    world.lines.add = world.lines.say = lambda event, text: world.events.append(event | {"text": text})
    world.kernel = Mock(hlc=0, process="p", cells={}, current=Mock(id=7, cause=0, trace=None))
    world.kernel.turning = SimpleNamespace(name="carts/0", sharding=True, durable=Mock(key="ada"), recorded=True)
    monkeypatch.setattr(speakers, "worlds", [lambda: world])
    return world


@pytest.mark.parametrize(
    ("changes", "replay"),
    [
        ({}, "carts:ada -r --stop-at 0.0.7 --pdb"),
        ({"kernel.turning.durable": None, "kernel.current.id": 0}, "carts -r"),
        ({"kernel.turning.sharding": None, "lines": None}, "carts/0 -r --stop-at 0.0.7 --pdb"),
        ({"kernel.turning.recorded": False}, ""),
        ({"kernel.tap": None}, ""),
        ({"thread": 0}, ""),
    ],
)
def test_a_skipped_breakpoint_names_the_replay_that_gets_there(world, monkeypatch, capsys, changes, replay):
    world.configure_mock(**changes)
    monkeypatch.setattr(sys, "breakpointhook", sys.__breakpointhook__)
    go_on_at_breakpoints(["-r"])
    go_on_at_breakpoints(["the hook is taken"])
    for debugger in ("0", ""):
        monkeypatch.setenv("PYTHONBREAKPOINT", debugger)
        sys.breakpointhook()
    (text,) = filter(None, [capsys.readouterr().err, *(each["text"] for each in world.events)])
    assert [line.partition(" replay ")[2] for line in text.splitlines()[1:-1]] == ([replay] if replay else [])


@pytest.mark.parametrize("has_log", [True, False])
@pytest.mark.parametrize(
    ("module", "package", "is_fatal"),
    [("zactor.x", "", True), ("__main__", "zactor.live", True), ("__main__", "", False), ("x", "zactor.live", False)],
)
def test_only_a_failed_callback_of_zactor_is_fatal_and_each_is_logged(
    world, caplog, module, package, is_fatal, has_log
):
    world.kernel.turning, failures = None, []
    if not has_log:
        speakers.worlds.clear()
    with contextlib.closing(NodeLoop()) as loop:
        loop.add_failure_handler(failures.append)
        loop.call_soon(eval("lambda: 1 / 0", {"__name__": module, "__package__": package}))
        loop.run_until_complete(asyncio.sleep(0))
        loop._run_once = Mock(side_effect=[SystemExit])  # outside of any callback, as the handler of a signal
        with pytest.raises(SystemExit):
            loop.run_forever()
    assert (len(failures), len(caplog.records)) == (is_fatal, is_fatal or not has_log)
    assert all(each.exc_info[0] is ZeroDivisionError for each in caplog.records)
    assert [each["event"] for each in world.events] == ([] if caplog.records else ["callback_failed"])


@pytest.mark.parametrize("is_unread", [False, True])
@pytest.mark.parametrize("changes", [{}, {"lines": None}, {"kernel.turning": None}])
def test_text_of_an_inline_node_is_logged_and_also_shown_unless_nobody_reads(world, monkeypatch, changes, is_unread):
    world.configure_mock(**changes)
    monkeypatch.setattr(stdout, "_is_unread", is_unread)
    stdout.Beside(stream := Mock(), "info").write("hello")
    assert [(each["key"], each["text"]) for each in world.events] == ([] if changes else [("ada", "hello")])
    assert stream.write.called == (bool(changes) or not is_unread)
    assert stdout.unwrapped(stdout.Beside(stream, "info")) is stream


def test_events_of_libraries_wait_for_the_log_up_to_a_bound_and_are_printed_without_one(world, monkeypatch, capsys):
    fake = Mock(_libraries=speakers._Libraries(), EARLY_MAX=2, worlds=[], threading=Mock(__excepthook__=Mock()))
    for name in ("_libraries", "EARLY_MAX", "worlds", "threading", "atexit", "capture", "Secret"):
        monkeypatch.setattr(speakers, name, getattr(fake, name))
    world.kernel.turning = None
    speakers.take_over()
    for error in (SystemExit, KeyError, OSError, ValueError):
        fake.threading.excepthook(Mock(exc_type=error, exc_value=error(), thread=None))
    assert [each.args[0].exc_type for each in fake.threading.__excepthook__.mock_calls] == [SystemExit, ValueError]
    fake.atexit.register.call_args.args[0]()
    assert capsys.readouterr().err.count("[error] thread_failed") == 2
    world.loop.call_soon = lambda work, *values: work(*values)
    speakers.listen(world)
    speakers.leave(Mock())
    world.kernel.cells["p"] = Mock()
    fake._libraries.writer()("info", "later", {})
    assert ([each["node"] for each in world.events], fake.capture.leave.called) == (["", "", "p"], False)
    speakers.leave(world)
    assert (fake._libraries.writer(), fake.capture.leave.called) == (None, True)


@pytest.mark.parametrize(("actor", "state", "is_beside"), [(1, "ready", 1), (None, "starting", 0), (1, "stopping", 0)])
def test_an_actor_logs_beside_the_kernel_only_while_it_runs_and_has_no_turn(world, actor, state, is_beside):
    cell = Mock(kernel=Mock(world=world, turning=None), actor=actor, state=state)
    assert bool(speakers._libraries.beside(cell)) == is_beside
    world.thread = None  # a simulation
    assert speakers._libraries.beside(cell) is None


def test_the_streams_of_a_program_are_wrapped_once_and_until_its_last_inline_process_ends(monkeypatch):
    worlds, streams = [], []
    monkeypatch.setattr(stdout, "speakers", Mock(worlds=worlds, listen=worlds.append, leave=worlds.remove))
    monkeypatch.setattr(stdout, "sys", SimpleNamespace(stdout="own", stderr="own"))
    for step in (stdout.listen, stdout.listen, stdout.leave, stdout.leave):
        step("a world")
        streams.append(type(stdout.sys.stdout))
    assert streams == [stdout.Beside] * 3 + [str]


def test_a_librarys_event_keeps_the_key_of_its_entity_and_the_id_of_its_message(world):
    speakers.worlds.insert(0, lambda: None)  # a world that was collected
    for lines in (world.lines, None):
        world.lines = lines
        speakers.speaker().write("info", "cached", {"key": "of the library"})
    assert [(each["key"], "message_id" in each) for each in world.events] == [("ada", True)]


@pytest.mark.parametrize(("changes", "nodes"), [({}, ["carts/0"]), ({"thread": 0}, [""]), ({"lines": None}, [])])
def test_a_flushed_print_reaches_the_log_or_else_its_descriptor(world, monkeypatch, capfd, changes, nodes):
    world.configure_mock(**changes)
    monkeypatch.setattr(stdout, "sys", Mock(stdout=None))
    stdout._print("to nobody")
    with io.TextIOWrapper(stdout._Sink(1, "info"), "utf-8") as stream:
        stdout._print("hello", file=stream, flush=True)
        assert ([each["node"] for each in world.events], capfd.readouterr().out) == (nodes, "" if nodes else "hello\n")
