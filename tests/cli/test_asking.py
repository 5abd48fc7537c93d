"""`ask` and `send` take the message that is meant, and speak of it in the user's words."""

from __future__ import annotations

import pytest

from tests.cli.transcript import Place

SOURCE = """
from zactor import Actor, Message, on
import orders, users

class Users(Actor):
    @on
    def user(self, message: users.Get) -> str:
        return "user"

class Orders(Actor):
    @on
    def order(self, message: orders.Get) -> str:
        return "order"

class Desk(Users, Orders):
        pass
"""

TOPOLOGY = """
name: desk
nodes:
  desk: {kind: ./desk.py:Desk}
  users: {kind: ./desk.py:Users}
  orders: {kind: ./desk.py:Orders}
  pool: {kind: balancer.broker, links: {workers: [users, orders]}}
"""


@pytest.mark.extra
@pytest.mark.live
def test_two_messages_of_one_name_are_told_apart(alone: Place) -> None:
    for module in ("users", "orders"):
        (alone.folder / f"{module}.py").write_text(
            "from zactor import Message\nclass Get(Message[str]):\n    n: int = 0"
        )
    (alone.folder / "desk.py").write_text(SOURCE)
    (alone.folder / "desk.yaml").write_text(TOPOLOGY)
    assert alone.run("zactor up -d desk.yaml")[::2] == (0, "")

    for node in ("desk", "pool"):
        unclear = alone.command(f"zactor ask {node} Get")
        assert unclear.code == 2
        assert {"several", "users.Get", "orders.Get"} <= {*unclear.err.split()}
    answers = [alone.command(f"zactor ask desk {each}.Get").out for each in ("users", "orders")]
    assert answers == ["user\n", "order\n"]
    assert "n is given more than once" in alone.command("zactor ask users Get n=1 n=2").err


@pytest.mark.extra
@pytest.mark.live
def test_send_to_a_paused_node_says_that_the_message_may_arrive(alone: Place) -> None:
    alone.run("zactor up -d hello.yaml")
    alone.command("zactor fault pause greeter")

    done = alone.command("zactor send greeter Greet name=world --timeout 100ms")

    assert done.code == 124
    assert "the process of greeter did not confirm receipt of the message within 100ms" in done.err


@pytest.mark.extra
@pytest.mark.live
def test_send_to_a_stopped_node_fails_also_if_its_process_goes_on(alone: Place) -> None:
    nodes = "nodes: {left: {kind: hello.greeter}, right: {kind: hello.greeter}}"
    (alone.folder / "pair.yaml").write_text(f"name: pair\nprocesses: {{both: {{nodes: [left, right]}}}}\n{nodes}")
    alone.run("zactor up -d pair.yaml")
    alone.command("zactor stop left")

    done = alone.command("zactor send left Greet name=world")

    assert (done.code, "left is stopped" in done.err) == (1, True)
    alone.command("zactor start left")
    assert alone.command("zactor send left Greet name=world").code == 0


@pytest.mark.extra
@pytest.mark.live
def test_a_paused_store_is_not_waited_for_beyond_the_timeout(alone: Place) -> None:
    alone.run("zactor up -d kv.yaml")
    alone.command("zactor fault pause kv")

    done = alone.command("zactor kv get key --timeout 100ms")

    assert (done.code, done.err.startswith("zactor: AskTimeout: no answer came for 0.1 s")) == (124, True)
