"""Messages that cannot go on, since they fail or find no room, wait in order and are neither lost nor repeated."""

from __future__ import annotations

from typing import Any

import pytest

from tests.stateful.durable.harness import Do, Doer, Ground, Odd, Plain, Tidier, ref, see
from tests.stateful.durable.shapes import JOURNAL, KEYED, ONE_COPY, THREE_COPIES, only_in
from zactor import Cron, Refused
from zactor.stateful.durable import outbox, parked
from zactor.stateful.durable.messages import Due, ListAside

pytestmark = [pytest.mark.costly, pytest.mark.usefixtures("shape")]

FAILING = "Do(code='self.seen.append(0); 1 / 0')"


@pytest.mark.parametrize(("message", "parks"), [(FAILING, "b"), ("Odd()", "a")], ids=["failing", "unhandled"])
@only_in(JOURNAL, KEYED)  # one shape for each store
def test_a_message_waits_with_all_later_ones_while_there_is_no_room_to_park_it(pair, monkeypatch, message, parks):
    monkeypatch.setattr(parked, "PARKED_MAX", 1)

    pair.ask(f"[self.tell(Ref('b'), each) for each in ({message}, see(1), {message}, see(2))];")
    pair.run(0.3)
    assert (pair.ask("self.seen", "b"), len(pair.ask(ListAside(), parks))) == ([1], 1)

    pair.give_back(parks, drop=True)
    pair.run(1)
    pair.restart("q" if parks == "b" else "p")
    assert (pair.ask("self.seen", "b"), len(pair.ask(ListAside(), parks))) == ([1, 2], 1)


@only_in(JOURNAL, KEYED)
def test_a_failing_timer_stays_until_there_is_room_to_park_it_and_a_dropped_message_stays_dropped(ground, monkeypatch):
    monkeypatch.setattr(parked, "PARKED_MAX", 1)
    ground.ask(f"self.after(0, {FAILING}); self.after(0, {FAILING});")
    ground.run(0.1)
    ground.restart()

    ground.give_back("a", drop=True)
    ground.run(11)
    ground.give_back("a", drop=True)
    ground.restart()

    assert (ground.ask(ListAside()), ground.ask("self.seen"), len(ground.logged("message_dropped"))) == ((), [], 2)


@only_in(JOURNAL, KEYED)
def test_a_refusal_of_a_told_message_or_a_timer_keeps_its_changes_and_parks_nothing(pair) -> None:
    refusing = Do(code="self.seen.append(1); throw(Refused('no'))")

    pair.ask(f"self.tell(Ref('a'), Do(code={refusing.code!r}));", "b")
    pair.ask(f"self.after(0, Do(code={refusing.code!r}));")
    pair.ask("self.after(0, Do(code='object()'));")  # nobody gets this result, so it need not be storable
    pair.run(0.3)

    pair.fails(refusing, "no", error=Refused)
    assert (pair.ask("self.seen"), pair.ask(ListAside()), len(pair.logged("refused"))) == ([1, 1, 1], (), 3)


@pytest.mark.parametrize(("how", "span_s", "end"), [("after", 0, ""), ("every", 0.1, "self.cancel(1);")])
@only_in(JOURNAL, KEYED)
def test_a_timer_that_finds_an_outbox_full_comes_again_and_counts_once(pair, monkeypatch, how, span_s, end) -> None:
    monkeypatch.setattr(outbox, "MESSAGES_MAX", 1)
    pair.pause("q")
    code = "self.seen.append(2); self.tell(Ref('b'), see(2));" + end
    pair.ask(f"self.tell(Ref('b'), see(1)); self.{how}({span_s}, Do(code={code!r}));")
    pair.run(0.5)
    assert pair.ask("self.seen") == []

    pair.resume("q")
    pair.run(1)

    assert (pair.ask("self.seen"), pair.ask("self.seen", "b"), pair.ask(ListAside())) == ([2], [1, 2], ())


@only_in(JOURNAL)  # all shapes share the delivery
def test_children_that_were_told_leave_nothing_behind() -> None:
    ground = Ground(q=dict.fromkeys(("pool/0", "pool/child", "plain"), Plain))
    for name in ground.processes["q"]:
        ground.ask(f"self.tell(Ref('{name}'), see(1));")
        ground.run(0.6)
    assert list(ground.shell().store.sent_numbers()) == ["nopool/0", "noplain"]
    assert list(ground.shell().delivery.receivers.plain) == ["pool/child", "plain"]


@only_in(JOURNAL, ONE_COPY)
def test_a_plain_receiver_gets_no_message_again_after_a_crash_of_the_sender() -> None:
    ground = Ground(q={"plain": Plain})
    ground.ask("self.tell(Ref('plain'), see(1));")
    seen = ground.cell("plain").actor.seen
    ground.run(until=lambda: seen)

    ground.restart()
    ground.run(0.3)

    assert seen == [see(1)]


@only_in(JOURNAL, ONE_COPY)
def test_a_told_message_that_changes_nothing_is_not_handled_again_after_a_crash_of_both_sides(pair) -> None:
    pair.ask("None", "b")
    pair.ask("""self.tell(Ref('b'), Do(code="self.limit == 5 or self.seen.append(1)"));""")
    pair.run(0.05)

    pair.kill("p")
    pair.given = {"limit": 0}
    pair.restart("q")
    pair.restart("p")
    pair.run(0.3)

    assert pair.ask("self.seen", "b") == []


@only_in(JOURNAL, KEYED)
def test_each_sort_of_change_alone_outlives_a_kill_right_after_its_answer(ground) -> None:
    ground.ask("self.table.update({1: [], 2: []}); self.timer = self.after(3, see('cancelled'));")
    draw = "self.rng.random()"
    changes = [
        "self.cancel(self.timer)",
        "self.after(0.5, see('timer'))",
        "self.table[1].append(1)",
        "del self.table[2];",
        "del self.names;",
    ]
    answers: list[Any] = []

    for code in (draw, *changes):
        answers.append(ground.ask(code))
        ground.restart()
    ground.run(3)

    assert ground.ask(draw) != answers[0]
    assert ground.ask("self.seen, dict(self.table), 'names' in vars(self)") == (["timer"], {1: [1]}, False)


@only_in(JOURNAL)  # the timers of a shard are rows
def test_no_stranger_fires_a_timer_and_one_that_is_due_can_still_be_cancelled(ground) -> None:
    number = ground.ask("self.after(1, see('due'))")
    ground.ask("self.after(0, Do(code='self.cancel(3)')); self.after(0, see('cancelled'))")

    ground.say("a", Due(message="Do", timer=number))

    assert ground.ask("self.seen") == []
    ground.run(1.1)
    assert (ground.ask("self.seen"), ground.cell("a").last_error or "") == (["due"], "")


@pytest.mark.parametrize("way", ["ask", "self.after(0.01, {})", "self.tell(self.ref, {})"])
@only_in(JOURNAL, KEYED)  # `test_crashes.py` has all ways in all shapes
def test_a_message_that_kills_an_active_object_twice_is_parked(ground, way: str) -> None:
    ground.ask(see(1))

    if way == "ask":
        ground.fails("throw(Death())", "killed its process twice", "asker")
    else:
        ground.ask(way.format("Do(code='throw(Death())')"), "asker")
        ground.run(1)

    assert (ground.deaths, len(ground.ask(ListAside())), ground.ask("self.seen")) == (2, 1, [1])


@only_in(JOURNAL)  # all shapes share the transaction
def test_a_message_that_may_be_dropped_fails_no_handler_at_a_full_outbox(pair, monkeypatch) -> None:
    monkeypatch.setattr(outbox, "MESSAGES_MAX", 1)

    pair.ask("[self.tell(type(self.ref)('b', drop=True), see(each)) for each in (1, 2)];")
    pair.run(0.3)

    assert pair.ask("self.seen", "b") == [1]


@only_in(ONE_COPY, THREE_COPIES)  # an entity handles it anyway, and without copies the handler's error is logged
def test_a_plain_tell_that_fails_at_a_full_outbox_is_a_dead_letter(pair, monkeypatch) -> None:
    monkeypatch.setattr(outbox, "MESSAGES_MAX", 2)
    pair.kill("q")

    for number in range(3):
        pair.say("a", Do(code=f"self.seen.append({number}); self.tell(Ref('b'), see({number}))"))

    assert pair.ask("self.seen") == [0, 1]
    assert pair.outside._cell.kernel.dead["full"] == 1


class Obsolete(Doer, version=2):
    def upgrade(self, version: int) -> None:
        self.erase()


@only_in(KEYED)
def test_a_message_for_an_entity_whose_upgrade_erases_it_goes_to_a_new_entity(ground) -> None:
    ground.ask("self.seen.append(1); self.table[1] = 1;")
    ground.deploy(Obsolete)

    ground.ask(see(2))
    ground.restart()

    assert ground.ask("[self.seen, len(self.table)]") == [[2], 0]


class Successor(Doer, version=2):
    pass


@pytest.mark.parametrize("schedule", [1, Cron("* * * * *", "UTC")], ids=["interval", "cron"])
@only_in(JOURNAL, KEYED)
def test_a_periodic_timer_whose_handler_is_gone_is_parked_once_and_ends(schedule) -> None:
    ground = Ground(p={"a": Tidier})
    ground.call(lambda actor: actor.every(schedule, Odd()))

    ground.deploy(Successor)
    ground.run(3.5 if schedule == 1 else 125)

    assert [each.because for each in ground.ask(ListAside())] == ["Successor has no handler for Odd any more"]


@only_in(JOURNAL)  # all shapes share the start
def test_another_class_of_the_same_version_does_not_take_a_state(ground) -> None:
    ground.ask(see(1))

    ground.deploy(Tidier)

    assert "the state was stored by the class Doer" in ground.cell("a").last_error


@only_in(JOURNAL, KEYED)
def test_a_message_that_its_sender_has_parked_is_no_loss_and_reaches_the_new_code_of_its_receiver(pair) -> None:
    pair.ask("self.tell(Ref('b'), see(1)); self.tell(Ref('b'), Odd());")
    pair.run(0.2)
    pair.processes["q"]["b"] = type(Doer)("Doer", (Tidier,), {})
    for process in "pq":
        pair.restart(process)
    pair.give_back()
    pair.run(0.2)
    assert (pair.ask("self.seen", "b"), pair.ask(ListAside())) == ([1, "tidied"], ())
    assert [len(pair.logged(each)) for each in ("message_given_back", "state_outdated")] == [1, 0]


@pytest.mark.parametrize(("name", "kind"), [("b", Doer), ("plain", Plain)])
@only_in(JOURNAL, ONE_COPY)
def test_messages_for_an_absent_receiver_are_reported_and_then_arrive_in_order(monkeypatch, name, kind) -> None:
    monkeypatch.setattr("zactor.stateful.entities.outboxes.PAGE", 2)
    monkeypatch.setattr("zactor.stateful.durable.delivery.ANSWER_NS", 10**8)
    ground = Ground(q={name: kind})
    ground.kill("q")
    ground.ask(f"[self.tell(Ref('{name}'), see(each)) for each in range(5)];")
    ground.run(0.3)
    assert [each.partition(":")[0] for each in ground.shell().delivery.troubles()] == [f"5 kept for {name}"]
    ground.restart("q")
    ground.run(1)
    seen = ground.cell(name).actor.seen if kind is Plain else map(see, ground.ask("self.seen", name))
    assert (list(seen), ground.about()["durable"]["troubles"]) == ([*map(see, range(5))], [])


@only_in(JOURNAL)  # all shapes share the shell
def test_mail_waits_behind_a_full_disk_and_a_stop_counts_the_messages_that_never_left() -> None:
    ground = Ground(q={"plain": Plain})
    ground.ask("self.tell(Ref('plain'), see(0));")
    ground.run(0.1)
    cell = ground.cell("a")
    cell.capacity = cell.limit = 4
    ground.disk.limit(0)
    tells = "[self.tell(Ref(name), see(1)) for name in ('plain', '@test')]; self.publish(self.news, see(1));"
    ground.say("a", Do(code=f"self.big = bytes(900); {tells}"))
    for _ in range(4):
        ground.run(0.1)
        ground.outside.ask(ref("a"), Do(code="1"))
    ground.run(0.1)
    assert (len(cell.mailbox), len(ground.logged("journal_full"))) == (2, 1)
    cell.durable.stop("stopped")
    assert cell.kernel.dead["stopped"] == 3


@only_in(JOURNAL)  # the outbox of a shard always has addresses
def test_a_message_for_an_entity_keeps_its_address_through_a_restart(simulated) -> None:
    simulated.add("a", Doer)
    simulated.add("bs", KEYED.kind(Doer), shards=1)
    simulated.begin()
    simulated.kill("bs", stay=True)
    simulated.ask("a", Do(code="self.tell(Ref('bs:k'), see(1));"))
    simulated.kill("a")
    simulated.start("bs")
    simulated.run(3)
    assert simulated.ask("bs:k", Do(code="self.seen")) == [1]
