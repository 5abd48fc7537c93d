"""A process loses nothing silently when it has too many waiting bytes, or dead letters for too many targets."""

from __future__ import annotations

from tests.kernel.test_sessions import Hold, Load, peer, received, two
from zactor.kernel.delivery.ledger import OTHERS, SUMS_MAX
from zactor.kernel.formats.wire import BULK
from zactor.sim.virtual import Virtual


def test_a_process_with_too_many_waiting_bytes_acknowledges_again_when_they_are_handled(monkeypatch) -> None:
    for module in ("zactor.kernel.delivery.peers", "zactor.kernel.scheduler"):
        monkeypatch.setattr(f"{module}.PROCESS_BYTES", 1500)
    virtual, _, back, outside = two()
    outside.say("far", Hold())
    lane = peer(back).lanes[BULK]
    for number in range(4):
        virtual.run(seconds=0.1)
        outside.say("far", Load(number=number, body=bytes(1000)))
    virtual.run(seconds=0.1)
    assert lane.received - lane.granted == 2

    virtual.run()

    assert (lane.granted, received(back)) == (lane.received, [0, 1, 2, 3])


def test_dead_letters_for_more_targets_than_sums_are_all_in_the_log() -> None:
    virtual = Virtual()
    kernel = virtual.add("p")
    kernel.hooks.on_losses = lambda _dead, _lost: None
    for number in range(SUMS_MAX + 5):
        kernel.ledger.add("full", "Note", "sender", f"target-{number}", number, count=2)

    kernel.ledger.flush()

    sums = [fields for _, _, event, fields in virtual.logs if event == "dead_letters"]
    assert [each["more"] for each in sums] == [2] * SUMS_MAX + [10]
    assert (sums[-1]["target"], sums[-1]["count"]) == (OTHERS, kernel.dead["full"])
