"""A pool whose workers run each request to its end: hedging, overload, and a call that hangs."""

from nodes.balancer import Broker
from zactor import Actor, AskTimeout, Failure, method


class Teller(Actor):
    slow: str = ""
    seconds: float = 0.0

    def on_start(self) -> None:
        self.begun = self.ended = 0

    @method(idempotent=True)
    async def book(self) -> str:
        self.begun += 1
        await self.sleep(self.seconds if self.ref.name == self.slow else 0.05)
        self.ended += 1
        return self.ref.name


def pool_of(stage, seconds=0.0, **settings):
    workers = [stage.add(name, Teller, slow="a", seconds=seconds or 0.05) for name in "ab"]
    stage.add("pool", Broker, workers=workers, **settings)
    stage.run(1)


def counts(stage):
    return [(stage.actor(name).begun, stage.actor(name).ended) for name in "ab"]


def outcome(answer):
    try:
        return answer.result()
    except Failure as error:
        return type(error)


def test_the_loser_of_a_hedge_ends_its_request_and_gets_the_next(virtual):
    pool_of(virtual)
    for _ in range(200):
        virtual.ask("pool", Teller.book())
    virtual.actor("a").seconds = 2.0

    answers = []
    for _ in range(5):
        virtual.run(60)  # hedging takes only a small share of the idle time
        pair = [virtual.start_ask("pool", Teller.book(), 1.0) for _ in range(2)]
        answers += map(outcome, pair)
    virtual.run(3)

    (begun, ended), (other_begun, other_ended) = counts(virtual)
    assert set(answers) == {"b"}
    assert (begun, other_begun) == (ended, other_ended)
    assert begun + other_begun > 211, "a has lost a hedge, and has then got another request"


def test_under_overload_no_request_is_left_half_done_and_the_pool_recovers(virtual):
    pool_of(virtual)
    answers = [virtual.start_ask("pool", Teller.book(), 0.52) for _ in range(500)]

    virtual.run(0.7)

    answered = sum(outcome(each) in ("a", "b") for each in answers)
    assert all(begun == ended for begun, ended in counts(virtual))
    assert 20 <= answered <= sum(ended for _, ended in counts(virtual)) <= answered + 2
    assert virtual.ask("pool", Teller.book(), 0.1) in ("a", "b")


def test_a_worker_whose_handler_hangs_gets_no_requests_and_is_not_restarted(virtual):
    pool_of(virtual, seconds=200.0, policy="round_robin")
    first = [virtual.start_ask("pool", Teller.book(), 1.0) for _ in range(2)]
    virtual.run(7)

    later = [virtual.start_ask("pool", Teller.book(), 1.0) for _ in range(10)]
    virtual.run(200)

    assert ({*map(outcome, first)}, {*map(outcome, later)}) == ({AskTimeout, "b"}, {"b"})
    assert counts(virtual)[0] == (1, 1)
    virtual.actor("a").seconds = 0.05
    assert {virtual.ask("pool", Teller.book()) for _ in range(4)} == {"a", "b"}
