"""`why` puts a cause before its victims, and blames nobody without evidence."""

import pytest

from zactor.debug.diagnosis.causes import concerns, diagnose, wait_chain
from zactor.debug.diagnosis.facts import NodeNow, TopologyFacts
from zactor.debug.diagnosis.findings import leader_lines
from zactor.debug.diagnosis.history import history_of
from zactor.debug.diagnosis.screen import finding_lines
from zactor.debug.request.model import RunningHandler
from zactor.kernel.formats.work import ActorWork, FailedAsk, MailShare, OpenHandlers, OpenLaters

SECOND = 10**9


def waiting(target="", *, is_holding=True, **more):
    handler = OpenHandlers("work()", "1.1.1", 5 * SECOND, "a thread", target, ["app.py:1 in work"], is_holding)
    return ActorWork([handler], **more)


def found(**work):
    facts = TopologyFacts({name: name for name in work}, 1000 * SECOND, work=work)
    return [(each.sort, each.nodes, list(each.victims)) for each in diagnose(facts)]


def test_only_the_end_of_a_chain_is_blamed():
    assert found(a=waiting("b"), b=waiting("c"), c=waiting()) == [("hang", ["c"], ["b", "a"])]


def test_a_circle_is_one_deadlock():
    assert found(a=waiting("b"), b=waiting("c", waiting=1), c=waiting("b")) == [("deadlock", ["b", "c"], ["a"])]


@pytest.mark.parametrize(("age_s", "victims"), [(1, ["a"]), (60, [])])
def test_a_hang_explains_no_ask_that_failed_before_it(age_s, victims):
    asker = ActorWork(failed_asks=[FailedAsk("b", "work", "AskTimeout", age_s * SECOND)])
    assert found(a=asker, b=waiting()) == [("hang", ["b"], victims)]


def test_the_senders_of_a_hanging_actor_are_no_flood():
    assert found(a=waiting(waiting=500, senders=[MailShare("b", "work", 500)])) == [("hang", ["a"], [])]


def test_a_wait_in_a_short_mailbox_is_headed_by_the_node_with_the_mailbox():
    behind = ActorWork(waiting=9, capacity=1000, senders=[MailShare("a", "work", 9)])
    assert found(a=waiting("b"), b=behind) == [("wait", ["b"], ["a"])]
    assert found(a=ActorWork(), b=behind) == []


def test_an_unexplained_wait_concerns_the_node_that_is_waited_for():
    (finding,) = diagnose(TopologyFacts({}, work={"a": waiting("b/1")}))
    assert [concerns(finding, [node]) for node in ("b/1", "b/0")] == [True, False]


def in_threads(awaits, count, **more):
    return OpenHandlers("work()", "1.1.1", 5 * SECOND, awaits, stack=["app.py:1 in work"], count=count, **more)


@pytest.mark.parametrize(
    ("has_own_threads", "expected"), [(False, ("hang", ["reports/1"], ["login"])), (True, ("wait", ["login"], []))]
)
def test_the_holders_of_a_pool_of_threads_are_blamed_and_not_its_queue(has_own_threads, expected):
    facts = TopologyFacts({"login": "p", "reports": "p", "far": "q"}, 1000 * SECOND)
    facts.nodes["login"] = NodeNow("ready", warnings=["threads_left: x"], left_threads_warning="threads_left: x")
    facts.work["login"] = ActorWork([in_threads("a free thread", 24, is_left=True)])
    facts.work["reports/1"] = ActorWork([in_threads("a thread", 6)], has_own_threads=has_own_threads)
    facts.work["far"] = ActorWork([in_threads("a thread", 6)])

    assert [(each.sort, each.nodes, list(each.victims)) for each in diagnose(facts)] == [expected]


def test_the_calls_behind_an_actors_own_thread_are_no_further_finding():
    handlers = [in_threads("a thread", 1, is_asked=True), in_threads("a free thread", 19, is_asked=True)]
    (finding,) = diagnose(TopologyFacts({}, work={"a": ActorWork(handlers, has_own_threads=True)}))
    assert "all threads of its pool are taken: 19 calls have waited for a free one" in finding.evidence


def test_a_loop_in_the_background_is_no_trouble():
    assert found(a=waiting(is_holding=False)) == []


@pytest.mark.parametrize(("end_s", "is_named"), [(21, True), (15, False), (40, False)])
def test_only_a_pause_during_an_election_stands_beside_it(end_s, is_named):
    facts = TopologyFacts({})
    old = {"event": "became_leader", "node": "kv/0", "process": "kv/0", "hlc": SECOND}
    stall = {"event": "process_stood_still", "hlc": end_s * SECOND, "still_ms": 2500, "because": "paused"}
    facts.read([old, old | {"node": "kv/1", "hlc": 20 * SECOND}, old | stall])
    assert ("stood still for 2.50 s" in str(leader_lines(facts, "kv/2"))) == is_named


def test_many_troubles_fit_a_screen():
    facts = TopologyFacts({}, work={f"{'long' * 20}{number}": waiting() for number in range(50)})
    lines = finding_lines(diagnose(facts), 32, "zactor trace {}")
    assert len(lines) <= 32
    assert max(map(len, lines)) <= 100
    assert "more" in lines[-1]


def test_a_crash_stands_before_the_restarts_that_failed_after_it():
    facts = TopologyFacts({"a": "a"}, 30 * SECOND)
    facts.nodes["a"] = NodeNow("gone")
    event = {"node": "a", "process": "a", "level": "error", "because": "", "incarnation": 1}
    crash = event | {"event": "process_crashed", "hlc": 10 * SECOND, "signal": "SIGBUS", "running": "a thread"}
    facts.read([crash, event | {"event": "handler_failed", "hlc": 11 * SECOND, "where": "on_start", "error": "a: X"}])

    assert [each.sort for each in diagnose(facts)] == ["crash", "failure", "down"]


def test_a_chain_of_waits_ends_before_it_repeats():
    facts = TopologyFacts({}, work={"a": waiting("b"), "c": waiting("b")})
    facts.nodes = {"a": NodeNow("ready"), "b": NodeNow("ready", waits_for="c"), "c": NodeNow("ready")}
    assert wait_chain(facts, "a") == ["b", "c"]


@pytest.mark.parametrize(
    ("fields", "sort"),
    [
        ({"error": "a:x: y: AskTimeout: late", "error_class": "zactor.errors.AskTimeout"}, "failed_ask"),
        ({"error": "a: Overloaded: the oven", "error_class": "bakery.Overloaded"}, "failure"),
        ({"error": "a: [redacted]", "error_class": "zactor.errors.AskCycle"}, "deadlock"),
        ({"error": "a: AskTimeout: in the log of an older version"}, "failed_ask"),
        ({"error": "a: AskCycleBroken: of a user"}, "failure"),
    ],
)
def test_the_class_of_an_error_decides(fields, sort):
    facts = TopologyFacts({"a": "a"})
    facts.read([{"event": "handler_failed", "node": "a", "hlc": SECOND} | fields])
    assert [each.sort for each in diagnose(facts)] == [sort]


@pytest.mark.parametrize(
    ("ahead_ns", "logged_s", "count"),
    [({"b": -3600 * SECOND}, 6390, 1), ({"b": 3600 * SECOND}, 10_000, 0), ({"b": 0}, 6390, 0), ({}, 6390, 1)],
    ids=["behind", "ahead", "right", "unknown"],
)
def test_a_failure_is_recent_by_the_clock_of_its_host(ahead_ns, logged_s, count):
    facts = TopologyFacts({"a": "a"}, 10_000 * SECOND, hosts={"a": "b"}, ahead_ns=ahead_ns)
    facts.read([{"event": "handler_failed", "node": "a", "process": "a", "hlc": logged_s * SECOND}])
    assert len(diagnose(facts)) == count


@pytest.mark.parametrize(("now_s", "word"), [(32, "recurs"), (100, "earlier")])
def test_a_failure_that_goes_on_is_not_called_earlier(now_s, word):
    facts = TopologyFacts({"a": "a"}, now_s * SECOND)
    facts.read([{"event": "handler_failed", "node": "a", "hlc": at_s * SECOND} for at_s in (10, 20, 30)])
    assert finding_lines(diagnose(facts), 32, "")[0].startswith(word)


def test_the_silent_processes_of_one_host_are_one_paragraph():
    facts = TopologyFacts({name: name for name in "xyz"}, hosts={"x": "b", "y": "b", "z": "c"})
    facts.nodes = {name: NodeNow("no answer", "no route") for name in "xyz"}
    findings = diagnose(facts)

    assert len(findings) == 3
    assert [line for line in finding_lines(findings, 32, "") if line.startswith("now")] == [
        "now      2 processes on host b do not answer: those of x, y",
        "now      the process of z does not answer; the cause is unknown",
    ]


@pytest.mark.parametrize(("expired_ns", "until_ns"), [(None, None), (SECOND, 999 * SECOND)])
def test_a_forgotten_later_explains_its_asker(expired_ns, until_ns):
    desk = ActorWork(open_laters=[OpenLaters("approve", "1.1.1", "front", 5 * SECOND, expired_ns)])
    front = ActorWork(failed_asks=[FailedAsk("desk", "approve", "AskTimeout", SECOND)])
    (finding,) = diagnose(TopologyFacts({}, 1000 * SECOND, work={"desk": desk, "front": front}))
    assert (finding.nodes, list(finding.victims), finding.until_ns) == (["desk"], ["front"], until_ns)


def printed(text):
    return [{"event": "printed", "node": "", "process": "p", "hlc": 1, "text": line} for line in text.splitlines()]


STACKS = printed("""\
Current thread 0x01 (most recent call first):
  File "/x/zactor/live/monitoring/stalls.py", line 9 in _watch

Thread 0x02 (most recent call first):
  File "/app/shop.py", line 1 in validate

Thread 0x03 (most recent call first):
  File "/app/shop.py", line 2 in tick
  File "/x/zactor/live/main.py", line 5 in main
  File "/lib/site-packages/typer/main.py", line 7 in wrapper
  File "/home/bin/zactor", line 8 in <module>
""")


def silence(*events):
    facts = TopologyFacts({"prices": "p"}, SECOND, {"prices": NodeNow("hung")})
    facts.running["p"] = RunningHandler("prices", 0, [])
    facts.read(events)
    (finding,) = diagnose(facts)
    return finding.headline.startswith("prices has blocked"), [each for each in finding.evidence if "shop.py" in each]


def test_only_a_handler_that_holds_the_gil_is_blamed():
    held = {"event": "gil_held", "process": "p"}
    assert silence(held | {"loop_waits": False}, *STACKS) == (True, ["at shop.py:2 in tick"])
    assert silence(held | {"loop_waits": True}, *STACKS) == (False, ["at shop.py:1 in validate"])
    assert silence(*STACKS) == (False, ["at shop.py:1 in validate", "at shop.py:2 in tick"])
    assert silence() == (False, [])


def test_the_crash_of_a_subprocess_is_no_stack_of_a_silent_process():
    assert silence(*printed("Fatal Python error: Segmentation fault"), *STACKS) == (False, [])


def test_a_dump_does_not_displace_the_last_words():
    history = history_of([*printed("solving"), *STACKS], "prices", "p")
    assert [each["text"].split()[-1] for each in history.printed] == ["solving", "validate", "tick"]


def test_a_node_asks_those_that_its_targets_ask():
    facts = TopologyFacts(dict.fromkeys(["shop", "orders", "kv/0", "mail", "far"], "p"))
    facts.links = {"shop": ["orders"], "far": ["shop"]}
    facts.work["orders"] = ActorWork(asks={"kv:7": "Put"})
    assert facts.asked_by(["shop"]) == ["shop", "orders", "kv/0"]


def test_a_wait_that_has_just_begun_is_not_blamed_for_the_age_of_its_handler():
    asker = waiting("b")
    asker.handlers[0].wait_ns = SECOND // 100
    assert found(a=asker, b=waiting()) == [("hang", ["b"], []), ("wait", ["a"], [])]


@pytest.mark.parametrize(("wait_s", "count"), [(0, 0), (2, 1)])
def test_a_stream_hangs_only_if_its_present_wait_is_long(wait_s, count):
    writer = OpenHandlers("feed()", "1.1.1", 99 * SECOND, "a thread", stack=["a.py:1 in feed"], is_stream=True)
    writer.wait_ns = wait_s * SECOND
    assert len(found(a=ActorWork([writer]))) == count


def test_a_process_that_has_gone_on_explains_its_silence():
    facts = TopologyFacts({"a": "p"}, 100 * SECOND, {"a": NodeNow("hung")})
    facts.read([{"event": "process_stood_still", "process": "p", "hlc": 101 * SECOND, "still_ms": 900, "because": "x"}])
    assert [(each.headline, each.evidence) for each in diagnose(facts)] == [
        ("the process of a stood still while it was asked", ["x"])
    ]
