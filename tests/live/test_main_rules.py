"""What a process does with the launcher's commands, and whom it ends. The system and the nodes are fakes."""

import asyncio
import errno
import os
import sys
from unittest.mock import AsyncMock, Mock, call

import pytest

from tests.launchers.story import instance
from tests.live.loops import in_virtual_time
from zactor.live import main, orphans, prepared
from zactor.live.assignment import Command, encode_line
from zactor.live.cow_snapshot import ImageStep


def faked(monkeypatch, module, *names):
    fakes = Mock()
    for name in names:
        monkeypatch.setattr(module, name, getattr(fakes, name))
    return fakes


@pytest.mark.parametrize(("failure", "code", "stop_s"), [(None, 0, 9), ("broken", main.EXIT_ENDED, 0)])
@in_virtual_time
async def test_a_process_follows_each_command_and_stops_when_its_launcher_is_gone(monkeypatch, failure, code, stop_s):
    fakes = faked(monkeypatch, main, "os", "stdout", "faulthandler", "signal", "end_leftovers", "_use_code")
    node, step, loop = instance("a"), ImageStep("hold", 1), asyncio.get_running_loop()
    commands = Command(start_node=node), Command(stop_node="a"), Command(image=step), Command(code=main.CodePlace())
    fakes.os.devnull = os.devnull
    fakes.os.read.side_effect = [b"assignment\n" + b"".join(map(encode_line, commands)), b"", b""]
    loop.add_reader = lambda _descriptor, *callback: loop.call_soon(*callback)
    loop.remove_reader = loop.add_failure_handler = Mock()
    host = Mock(failure=failure, stop_timeout_s=9, ended=asyncio.Event().wait, stop=AsyncMock())
    pipes, left = main.Pipes(), asyncio.create_task(asyncio.sleep(50))

    assert (pipes.first_line(), await main._serve(pipes, host, "/", loop)) == (b"assignment", code)
    assert host.mock_calls[:3] == [call.start_node(node, {}), call.stop_node("a", ""), call.use_image(step)]
    assert (fakes._use_code.call_count, left.cancelled()) == (1, True)
    fakes.signal.alarm.assert_called_once_with(main.GRACE_S + stop_s)
    with pytest.raises(SystemExit):
        pipes.first_line()


def test_orphans_are_ended_until_none_is_left_but_not_a_process_that_has_got_the_id_of_one(monkeypatch):
    fakes = faked(monkeypatch, orphans, "os", "ProcessTable", "open_process")
    processes = {name: Mock() for name in ("marked", "reused", "other", "late")}
    belongs = {"reused": [True], "late": [True, True]}
    tables = (list(processes)[:count] for count in (3, 4, 4))
    fakes.ProcessTable.side_effect = lambda: Mock(pids=next(tables), is_marked=lambda pid, marks: pid in marks)
    fakes.open_process.side_effect = processes.get
    orphans.end_all(lambda pid: belongs.get(pid) and belongs[pid].pop(), ["marked"])
    assert [name for name, process in processes.items() if process.kill.called] == ["marked", "late"]


@pytest.mark.parametrize(("folder", "imports", "code"), [(prepared.shipped.FOLDER, ["nodes.new"], 1), ("/own", [], 0)])
def test_a_fork_server_imports_only_shipped_code_and_ends_when_that_has_changed(monkeypatch, folder, imports, code):
    names = "os sys gc signal socket registry importlib find_spec die_with_parent show_command_line end_all SHARD_CODE"
    fakes = faked(monkeypatch, prepared, *names.split())
    fakes.sys.modules, fakes.os.path = {"nodes": None}, os.path
    fakes.os.configure_mock(pipe=lambda: (7, 8), _exit=sys.exit, stat=lambda file: Mock(name=os.fspath(file)))
    fakes.os.fork.side_effect = OSError(errno.ENOMEM, "no memory")
    fakes.find_spec().origin = f"{folder}/__init__.py"
    fakes.importlib.import_module = lambda name: fakes.sys.modules.update({name: Mock(__file__=name)})
    fakes.socket.recv_fds.side_effect = [(request, [], 0, 0) for request in (b"a m nodes.new @shards", b"b m", b"")]
    with pytest.raises(SystemExit, match=str(code)):
        prepared.serve(fakes.channel, 1)
    assert [*fakes.sys.modules] == ["nodes", *imports]
    fakes.channel.send.assert_called_with(b"-%d" % errno.ENOMEM)
