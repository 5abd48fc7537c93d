"""The list of requests gives no wrong duration, whatever a clock shows and wherever a recording ends."""

from __future__ import annotations

import pytest

from tests.debug.planted import DELAY_NS, Plan, PlantedRun, Worker
from zactor import method
from zactor.cli.commands import trace as command
from zactor.debug.request.listing import kinds_of, requests_in
from zactor.recording.file import read

NEAR_NS = 20_000_000


class Relay(Worker):
    @method
    def relay(self, nodes: list[str]) -> None:
        if nodes:
            self.tell(self._to(nodes[0]), Relay.relay(nodes=nodes[1:]))
        else:
            self.burn()


def skewed(folder, process, ahead_s):
    run = PlantedRun(folder, {"a": "p", "b": "q"}, Relay)
    world = run.virtual.processes[process]
    wall_ns = world.wall_ns
    world.wall_ns = lambda: wall_ns() + int(ahead_s * 1e9)
    return run


def relayed(run, *nodes):
    run.client.tell(run.client.to("a"), Relay.relay(nodes=list(nodes)))
    run.virtual.run(seconds=2)


@pytest.mark.parametrize("hosts", [{}, {"q": "far"}])
@pytest.mark.parametrize("process", ["p", "q", "@client"])
@pytest.mark.parametrize("ahead_s", [-3600, -30, 0, 0.4, 30])
def test_a_wrong_clock_changes_no_duration(tmp_path, process, ahead_s, hosts):
    run = skewed(tmp_path, process, ahead_s)
    relayed(run, "b")
    relayed(run, "b", "a")
    run.work(Plan("b", "code"))
    traces = run.traces()
    traces.hosts = hosts

    assert [each.span_ns for each in requests_in(traces)] == [pytest.approx(DELAY_NS, abs=NEAR_NS)] * 3


def test_the_time_in_the_socket_of_a_blocked_process_counts(tmp_path):
    run = skewed(tmp_path, "p", 0)
    client = run.client
    client.tell(client.to("a"), Worker.burn())
    client._cell.kernel.run()
    stamp = run.virtual.processes["@client"].wall_ns()
    run.virtual.run(seconds=DELAY_NS / 2e9)
    run.virtual.processes["@client"].wall_ns = lambda: stamp
    run.work(Plan("a"))

    assert requests_in(run.traces(), "Work")[0].span_ns == pytest.approx(DELAY_NS, abs=NEAR_NS)


@pytest.mark.parametrize("is_tell", [True, False])
def test_a_cut_recording_gives_the_true_duration_or_none(tmp_path, is_tell):
    run = skewed(tmp_path, "p", 0)
    run.work(Plan("b"))
    if is_tell:
        relayed(run, "b")
    else:
        run.work(Plan("b", "sleep"))
    run.recorders["q"].close()
    run.virtual.run(seconds=100)
    run.virtual.on_death()
    log = run.folder / "@launcher.jsonl"
    log.write_bytes(log.read_bytes().replace(b'"node":"p"', b'"node":"q"'))
    path = run.folder / "q.1.rec"
    content = path.read_bytes()
    found = set()
    for at in [*list(dict(read(path).records))[2:], len(content)]:
        path.write_bytes(content[:at])
        for each in requests_in(run.traces())[1:]:
            assert each.outcome != "failed"
            found.add(round(each.span_ns / DELAY_NS) if each.is_exact else None)

    assert None in found
    assert found <= {None, 1}


def test_the_list_counts_refusals_and_times_only_requests_with_an_end(tmp_path, capsys, monkeypatch):
    run = skewed(tmp_path, "p", 0)
    for step in ("refuse", "refuse", "raise", "code"):
        run.work(Plan("a", step))
    listed = requests_in(run.traces())
    listed[-1].is_exact = False
    monkeypatch.setattr(command, "requests_in", lambda _traces, **_: listed)

    command._list_kinds(run.traces(), "folded")

    printed = capsys.readouterr()
    head, row = (line.split() for line in printed.out.splitlines())
    assert list(zip(head, row, strict=False))[2:6] == [("COUNT", "4"), ("FAILED", "1"), ("REFUSED", "2"), ("OPEN", "0")]
    assert "leave out 1 request whose end is unknown" in printed.err
    assert kinds_of(listed)[0].slowest.span_ns < NEAR_NS
