"""Clients and servers as actors in simulated processes, whose clocks are wrong as the test wants them."""

from __future__ import annotations

import random
from pathlib import Path
from typing import Any

import pytest

from nodes.ntp.client import DRIFT, NtpClient
from nodes.ntp.gateway import NtpGateway
from nodes.ntp.messages import Measure, Skew
from nodes.ntp.server import NtpServer
from nodes.ntp.stamper import Stamp, Stamper
from tests.nodes.ntp.test_packet import CAPTURED
from zactor import Actor, Message, Ref, on
from zactor.clocks.status import ClockStatus, Status
from zactor.errors import UserError
from zactor.sim.heap import WALL_NS
from zactor.testing import Simulated
from zactor.topology.read import read

pytestmark = pytest.mark.costly

SECOND_NS = 1_000_000_000


class Throw(Message[None]):
    address: str
    packets: tuple[bytes, ...]


def status(stage: Simulated, name: str = "client") -> ClockStatus:
    return stage.ask(name, Status())


def error_ns(stage: Simulated, process: str = "client") -> int:
    """How far a process's clock is from the truth. Fails if it says that the truth is impossible."""
    clock = stage.kernel(process).clock
    assert clock.steering is not None
    raw_ns, truth_ns = clock.raw_ns(), WALL_NS + stage.now_ns
    known = clock.steering.interval(raw_ns)
    assert known.earliest <= truth_ns <= known.latest
    return clock.steering.guess(raw_ns) - truth_ns


@pytest.fixture
def stage(simulated: Simulated) -> Simulated:
    simulated.add("time", NtpServer)
    simulated.add("client", NtpClient, servers=["time"], steers=True)
    simulated.settle()
    simulated.sim.clocks["client"].drift(simulated.now_ns, 20_000)
    simulated.sim.clocks["client"].offset_ns = 3_600 * SECOND_NS
    return simulated


def test_a_clock_that_was_never_right_is_right_after_a_second(stage: Simulated) -> None:
    stage.until(lambda: bool(stage.logged("clock_synced")), within=2.0)
    stage.run(60.0)

    found = status(stage)

    assert (found.status, found.source, found.stratum) == ("synced", "time", 2)
    assert abs(error_ns(stage)) < 20_000
    assert -20_500 < found.frequency_ppb < -19_500
    assert found.sources[0].stamps == "kernel"


def test_a_server_on_the_loopback_of_another_machine_is_asked_by_zeromq(
    simulated: Simulated, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(NtpGateway, "say", lambda *_: None)  # no datagram arrives
    simulated.add("time", NtpServer)
    simulated.add("client", NtpClient, servers=["time"], steers=True)

    simulated.until(lambda: bool(simulated.logged("clock_synced")), within=5.0)
    simulated.run(60.0)

    found = status(simulated)
    assert (found.status, found.sources[0].stamps) == ("synced", "zeromq")
    assert not simulated.logged("clock_holdover")
    assert abs(error_ns(simulated)) < 1_000_000


def test_without_a_server_the_bound_grows_and_the_log_says_so(stage: Simulated) -> None:
    stage.run(20.0)
    before = status(stage).bound_ns

    stage.kill("time", stay=True)
    stage.run(100.0)

    found = status(stage)
    assert found.status == "holdover"
    assert found.bound_ns - before > 4_000_000
    assert abs(error_ns(stage)) < 1_000_000
    assert [each["because"] for each in stage.logged("clock_holdover")] == ["no server answers"]
    stage.start("time")
    stage.run(10.0)
    assert status(stage).status == "synced"


def test_a_liar_is_voted_out_and_named(simulated: Simulated) -> None:
    for name in ("time1", "time2", "time3"):
        simulated.add(name, NtpServer)
    simulated.add("liar", NtpServer, offset=SECOND_NS)
    simulated.add("client", NtpClient, servers=["liar", "time1", "time2", "time3"], steers=True)

    simulated.run(5.0)

    tallies = {each.name: each.state for each in status(simulated).sources}
    assert tallies.pop("liar") == "falseticker"
    assert {*tallies.values()} == {"selected", "survivor"}
    assert simulated.logged("falseticker")[0]["source"] == "liar"
    assert abs(error_ns(simulated)) < 500_000


def test_when_the_servers_time_is_set_it_is_followed_with_a_word(stage: Simulated) -> None:
    stage.run(10.0)

    stage.sim.clocks["time"].offset_ns = -5 * SECOND_NS
    stage.run(10.0)

    assert stage.logged("machine_clock_jumped", "time")[0]["by"] == "-5s"
    assert [each["source"] for each in stage.logged("source_jumped")] == ["time"]
    assert round(stage.logged("clock_stepped")[0]["by_ms"]) == -5_000
    assert stage.actor("client").clock.now().latest < WALL_NS + stage.now_ns - 4 * SECOND_NS


def test_a_time_that_is_absurd_is_not_followed(stage: Simulated) -> None:
    stage.run(10.0)

    stage.sim.clocks["time"].offset_ns = 5_000 * SECOND_NS
    stage.run(20.0)

    assert stage.logged("clock_panic")[0]["seconds"] == 5_000
    assert len(stage.logged("clock_panic")) == 1
    assert abs(error_ns(stage)) < 1_000_000


def test_a_clock_that_stood_still_is_set_anew(stage: Simulated) -> None:
    stage.run(10.0)
    stage.kernel("client").clock.steer(None)  # as the world does when the machine has slept

    stage.run(3.0)

    assert stage.logged("clock_lost")[0]["because"] == "this machine has slept"
    assert abs(error_ns(stage)) < 1_000_000


@pytest.mark.extra
def test_the_frequency_outlives_a_restart(stage: Simulated) -> None:
    stage.run(1_300.0)
    stage.kill("client")
    stage.until(lambda: len(stage.logged("clock_synced")) > 1)

    assert -20_500 < status(stage).frequency_ppb < -19_500


def test_stamps_of_actors_do_where_datagrams_do_not(simulated: Simulated) -> None:
    simulated.add("time", NtpServer)
    simulated.add("client", NtpClient, servers=["time"], steers=True, stamps="zeromq")

    simulated.run(10.0)

    assert status(simulated).sources[0].stamps == "zeromq"
    assert abs(error_ns(simulated)) < 100_000


def test_a_client_is_a_server_for_others_and_can_be_measured(stage: Simulated) -> None:
    stage.add("second", NtpClient, servers=["client"], steers=True)
    stage.run(10.0)

    found: Any = stage.ask("second", Measure(of="client"))

    assert isinstance(found, Skew)
    assert abs(found.offset_ns) < 200_000
    assert (status(stage, "second").stratum, status(stage, "second").source) == (3, "client")
    assert status(stage, "second").bound_ns > status(stage).bound_ns
    assert abs(error_ns(stage, "second")) < 200_000
    assert stage.ask("second", Measure(of="nobody")) is None


class MeasureTwice(Message[list[Skew | None]]):
    pass


class Surveyor(Actor):
    @on
    async def measure_twice(self, message: MeasureTwice) -> list[Skew | None]:
        answers = [self.ask(Ref("client"), Measure(of="time")) for _ in range(2)]
        return [await answer for answer in answers]


def test_two_askers_of_one_measurement_both_get_the_result(stage: Simulated) -> None:
    stage.add("surveyor", Surveyor)
    stage.run(10.0)

    first, second = stage.ask("surveyor", MeasureTwice())

    assert isinstance(first, Skew)
    assert second == first


@pytest.mark.invariants_of("NtpClient", "Association")
def test_a_leap_second_is_followed(simulated: Simulated) -> None:
    simulated.add("time", NtpServer, leap="insert")
    simulated.settle()
    until_midnight_ns = -(WALL_NS + simulated.now_ns) % (86_400 * SECOND_NS)
    simulated.sim.clocks["time"].offset_ns = until_midnight_ns - 10 * SECOND_NS
    simulated.add("client", NtpClient, servers=["time"], steers=True)
    simulated.run(15.0)

    assert simulated.logged("clock_lost")[0]["because"] == "a leap second"
    assert status(simulated).status == "synced"


@pytest.mark.parametrize(("leap", "by_ns"), [("insert", -SECOND_NS), ("delete", SECOND_NS)])
def test_no_clock_is_sure_of_a_wrong_time_when_a_leap_second_comes(simulated: Simulated, leap: Any, by_ns: int) -> None:
    """The server is asked every 64 s, so its answers tell of a leap second long after it."""
    simulated.add("time", NtpServer, leap=leap)
    simulated.settle()
    day_ns = 86_400 * SECOND_NS
    until_ns = -(WALL_NS + simulated.now_ns) % day_ns - max(0, by_ns)
    simulated.sim.clocks["time"].offset_ns = until_ns - 306 * SECOND_NS
    simulated.add("client", NtpClient, servers=["time"], steers=True, poll_max=64 * SECOND_NS)
    simulated.run(305.0)
    clock, machine = simulated.kernel("client").clock, simulated.kernel("time").clock
    leap_ns = (machine.clocks()[1] // day_ns + 1) * day_ns - max(0, by_ns)
    widths, has_leapt = [], False

    for _ in range(400):
        simulated.run(0.02)
        if not has_leapt and machine.clocks()[1] >= leap_ns:
            has_leapt = True
            simulated.sim.clocks["time"].offset_ns += by_ns
        known = clock.now()
        assert known.off_ns(machine.clocks()[1]) == 0
        widths.append(known.latest - known.earliest)

    assert has_leapt
    assert max(widths) > SECOND_NS
    assert widths[-1] < 100_000_000
    assert [each["seconds"] for each in simulated.logged("leap_second")] == [by_ns // SECOND_NS]
    assert not simulated.logged("clock_stepped")


@pytest.mark.extra
def test_clients_that_ask_each_other_have_the_time_from_servers_alone(simulated: Simulated) -> None:
    """Else each takes the other's doubts into its own, and back; and without a server they would call that the time."""
    for name in ("t1", "t2"):
        simulated.add(name, NtpServer)
    for name, other in (("a", "b"), ("b", "a")):
        simulated.add(name, NtpClient, servers=["t1", "t2", other], agree=1)
    simulated.run(60.0)
    before_ns = status(simulated, "a").bound_ns

    simulated.kill("t1", stay=True)
    simulated.run(1_200.0)

    found = status(simulated, "a")
    assert (found.status, found.sources[-1].state) == ("synced", "loop")
    assert found.bound_ns < before_ns + 1_000_000
    simulated.kill("t2", stay=True)
    simulated.run(600.0)
    assert [status(simulated, name).status for name in "ab"] == ["holdover", "holdover"]


def test_who_has_the_time_from_here_is_no_server_of_a_majority(simulated: Simulated) -> None:
    simulated.add("time", NtpServer)
    for name, other in (("a", "b"), ("b", "a")):
        simulated.add(name, NtpClient, servers=["time", other])

    simulated.run(10.0)

    assert [status(simulated, name).status for name in "ab"] == ["synced", "synced"]


@pytest.mark.extra
def test_a_ring_of_clients_without_a_server_counts_itself_out(simulated: Simulated) -> None:
    simulated.add("time", NtpServer)
    for name, other in (("a", "b"), ("b", "c"), ("c", "a")):
        simulated.add(name, NtpClient, servers=["time", other], agree=1)
    simulated.run(60.0)

    simulated.kill("time", stay=True)
    simulated.run(600.0)

    found = [status(simulated, name) for name in "abc"]
    assert [each.status for each in found] == ["holdover"] * 3
    assert max(each.stratum for each in found) == 16


def test_two_servers_that_contradict_each_other_are_named(simulated: Simulated) -> None:
    simulated.add("right", NtpServer)
    simulated.add("ahead", NtpServer, offset=3_600 * SECOND_NS)
    simulated.add("client", NtpClient, servers=["right", "ahead"])

    simulated.run(5.0)

    right, ahead = status(simulated).sources
    assert (right.state, right.contradicts) == ("contradicted", ("ahead",))
    assert (ahead.state, ahead.contradicts) == ("contradicted", ("right",))
    assert (round(right.offset_ns / 1e9), round(ahead.offset_ns / 1e9)) == (0, 3_600)  # from this machine's clock
    assert [each["source"] for each in simulated.logged("contradicted")] == ["right", "ahead"]
    simulated.kill("ahead", stay=True)
    simulated.run(70.0)
    assert [each.state for each in status(simulated).sources] == ["unconfirmed", "unreachable"]


@pytest.mark.parametrize(
    ("host", "given", "poll_s"),
    [
        ("127.0.0.1:123", {}, 64.0),
        ("127.0.0.1:123", {"poll": SECOND_NS}, 1.0),
        ("192.0.2.1:123", {}, 64.0),
        ("192.0.2.1:123", {"poll": SECOND_NS, "poll_max": 8 * SECOND_NS}, 16.0),
        ("192.0.2.1:123", {"poll": 256 * SECOND_NS}, 256.0),
    ],
)
def test_other_programs_are_asked_rarely(simulated: Simulated, host: str, given: dict[str, Any], poll_s: float) -> None:
    simulated.add("client", NtpClient, hosts=(host,), **given)
    simulated.run(1.0)

    assert status(simulated).sources[0].poll_s == poll_s


@pytest.mark.parametrize("stratum", [-1, 0, 16, 300])
def test_a_stratum_that_no_server_has_is_named_with_its_place(stratum: int) -> None:
    topology = f"name: t\nnodes:\n  time: {{kind: ntp.server, settings: {{stratum: {stratum}}}}}\n"

    with pytest.raises(UserError, match=rf"settings.stratum: expected a number from 1 to 15, found {stratum}"):
        read(topology, Path("t.yaml"))


@pytest.mark.extra
def test_a_server_that_never_answers_does_no_harm(simulated: Simulated) -> None:
    for name in ("time1", "time2", "ghost"):
        simulated.add(name, NtpServer)
    simulated.kill("ghost", stay=True)
    simulated.add("client", NtpClient, servers=["time1", "time2", "ghost"])

    simulated.run(1_300.0)

    assert status(simulated).status == "synced"
    assert not simulated.logged("handler_failed")


def test_timestamps_of_several_processes_are_in_the_order_in_which_they_were_given(simulated: Simulated) -> None:
    simulated.add("time", NtpServer)
    for name in ("one", "two"):
        simulated.add(f"clock-{name}", NtpClient, servers=["time"], steers=True, process=name)
        simulated.add(name, Stamper, process=name)

    given = [simulated.ask(name, Stamp()) for name in ("one", "two") * 20]

    assert given == sorted(set(given))


class Stranger(Actor):
    """Sends whatever it is told to, and hears what others say to each other: each response once more, and changed."""

    async def on_start(self) -> None:
        await self.udp.listen("udp://127.0.0.1:*")

    @on
    def throw(self, message: Throw) -> None:
        self.udp.send([(message.address, packet) for packet in message.packets])


def test_what_strangers_send_is_counted_and_changes_nothing(stage: Simulated) -> None:
    stage.add("stranger", Stranger)
    stage.run(20.0)
    before = error_ns(stage)
    rng = random.Random(1)
    packets = [bytearray(rng.choice([*CAPTURED.values()])) for _ in range(600)]
    for packet in packets:
        for _ in range(rng.randrange(1, 5)):
            packet[rng.randrange(len(packet))] ^= 1 << rng.randrange(8)
        del packet[rng.choice((48, 48, 20, 0)) :]

    for name in ("time", "client"):
        address = stage.actor(name)._gateway.address
        stage.tell("stranger", Throw(address=address, packets=tuple(map(bytes, packets))))
        stage.run(5.0)

    for name in ("time", "client"):
        counts = stage.actor(name)._gateway.counts
        assert {"malformed size", "malformed version", "malformed mode", "unasked", "too often"} <= counts.keys()
    assert abs(error_ns(stage) - before) < 20_000
    assert status(stage).status == "synced"


def test_an_answer_that_is_sent_again_by_somebody_is_of_no_use(stage: Simulated) -> None:
    """Even if it seems to come from the server, it has no number that was asked for."""
    stage.run(5.0)
    client = stage.actor("client")
    source = client._sources["time"]

    assert source.on_response(source.last, client._cell.kernel.clock.raw_ns(), WALL_NS) == "duplicate"
    source.ask(client._cell.kernel.clock.raw_ns())
    assert source.on_response(source.last, client._cell.kernel.clock.raw_ns(), WALL_NS) == "bogus"


def test_a_datagram_from_a_server_gives_its_address_all_tries_back(stage: Simulated) -> None:
    stage.run(2.0)

    source = stage.actor("client")._sources["time"]
    assert (bool(source.udp), source.udp_tries) == (True, 0)


def test_the_stated_error_of_a_server_is_within_the_bounds_of_its_clients(simulated: Simulated) -> None:
    simulated.add("time", NtpServer, offset=SECOND_NS // 5, dispersion=SECOND_NS // 4)
    simulated.add("client", NtpClient, servers=["time"], steers=True)
    simulated.add("second", NtpClient, servers=["client"], steers=True)
    simulated.add("watcher", NtpClient, servers=["time"])
    simulated.run(4.0)

    assert [round(error_ns(simulated, name) / 1e8) for name in ("client", "second")] == [2, 2]
    assert (status(simulated, "watcher").status, simulated.kernel("watcher").clock.steering) == ("synced", None)


@pytest.mark.parametrize(("saved", "ppm"), [(b"20000   ", 20), (b"-20000", -20), (b"2\0", 0), (b"5000000", 0)])
def test_the_drift_file_gives_the_first_frequency_unless_it_is_damaged(
    simulated: Simulated, saved: bytes, ppm: int
) -> None:
    class Restarted(NtpClient):
        async def on_start(self) -> None:
            await self.disk.write(DRIFT, 0, saved)
            await super().on_start()

    simulated.add("time", NtpServer, listen="udp://127.0.0.1:123")
    simulated.begin()
    simulated.add("client", Restarted, hosts=["127.0.0.1"])  # a single exchange gives the time, and no frequency
    simulated.until(lambda: bool(simulated.logged("clock_synced")), within=2.0)

    assert status(simulated).frequency_ppb / 1e3 == pytest.approx(ppm, abs=5)


def test_a_measured_frequency_is_saved_for_the_next_start(simulated: Simulated) -> None:
    simulated.add("time", NtpServer, listen="udp://127.0.0.1:123")
    simulated.begin()
    simulated.add("client", NtpClient, hosts=["127.0.0.1"])
    simulated.settle()
    simulated.sim.clocks["client"].drift(simulated.now_ns, 20_000)
    simulated.run(800.0)

    simulated.kill("client")
    simulated.until(lambda: len(simulated.logged("clock_synced")) > 1)

    assert status(simulated).frequency_ppb == pytest.approx(-20_000, abs=2_000)


def test_a_leap_second_that_is_no_longer_announced_is_not_applied(simulated: Simulated) -> None:
    simulated.add("time", NtpServer, leap="insert")
    simulated.settle()
    until_midnight_ns = -(WALL_NS + simulated.now_ns) % (86_400 * SECOND_NS)
    simulated.sim.clocks["time"].offset_ns = until_midnight_ns - 6 * SECOND_NS
    simulated.add("client", NtpClient, servers=["time"], steers=True, poll_max=SECOND_NS)
    simulated.run(2.0)

    simulated.actor("time").leap = "none"
    simulated.run(6.0)

    assert (status(simulated).status, simulated.logged("leap_second")) == ("synced", [])
