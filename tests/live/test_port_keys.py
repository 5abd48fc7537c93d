"""A port admits the keys that may ask or work for its node, and follows their changes. Nothing connects here."""

from __future__ import annotations

from typing import Any

import zmq
from zmq.utils import z85

from tests.live.loops import in_loop
from tests.live.running import eventually_in_loop
from zactor.kernel.connections.rights import Rights
from zactor.live.home import client_keys
from zactor.live.net.curve import HANDLER, RUN, Admission, KeyPair, new_secret
from zactor.live.ports.port_keys import PortAdmission, why_handshake_failed

KEYS = {
    "a" * 40: Rights("client", nodes=("pool",)),
    "b" * 40: Rights("worker", (), ("po*",), may_work=True),
    "c" * 40: Rights("for another node", nodes=("pools",), may_work=True),
    "d" * 40: Rights("for other things", ("tell", "watch"), may_erase=True, may_query=True),
}


@in_loop
async def test_a_process_admits_each_key_that_has_any_right() -> None:
    keys = {
        "a" * 40: Rights("asks"),
        "b" * 40: Rights("works", (), may_work=True),
        "c" * 40: Rights("erases", (), may_erase=True),
        "d" * 40: Rights("queries", (), may_query=True),
    }
    with zmq.Context() as context:
        admission = Admission(context, KeyPair.of(new_secret()), print)
        admission.admit(keys | {"e" * 40: Rights("revoked", ())})
        admission.close()
    assert set(admission.users.values()) == {RUN, *keys}


@in_loop
async def test_a_key_has_at_a_port_only_its_present_rights_for_that_node() -> None:
    context: zmq.Context[Any] = zmq.Context()
    admission = PortAdmission(context, KeyPair.of(new_secret()), "pool/0", print, print)

    def admitted() -> dict[str, Any]:
        return dict(admission.rights_of(user) for user in admission.users.values() if user != RUN)

    try:
        admission.admit(KEYS)
        assert admitted() == {"client": ("ask",), "worker": ("work",)}
        assert [admission.rights_of(letter * 40)[1] for letter in "cde"] == [(), (), ()]

        admission.admit(client_keys.revoked(KEYS, "worker"))
        assert admitted() == {"client": ("ask",)}
        assert admission.rights_of("b" * 40) == ("worker", ())
    finally:
        admission.close()
        context.term()


@in_loop
async def test_an_id_can_be_taken_over_only_while_workers_alone_finish_their_handshakes(monkeypatch) -> None:
    """Ask for admission as libzmq does, within this process: two clients, a worker, a client, and a stranger."""
    monkeypatch.setattr("zactor.live.ports.port_keys.TURN_S", 600.0)
    context: zmq.Context[Any] = zmq.Context()
    handover: list[bool] = []
    refused: list[str] = []
    admission = PortAdmission(
        context, KeyPair.of(new_secret()), "pool/0", lambda _address, key: refused.append(key), handover.append
    )
    library = context.socket(zmq.DEALER)

    def answers() -> list[tuple[bytes, bytes]]:
        found = []
        while library.poll(0):
            _, _, request, status, *_ = library.recv_multipart()
            found.append((request, status))
        return found

    try:
        admission.admit(KEYS)
        library.connect(HANDLER)
        for number, letter in enumerate("aabac"):
            key = z85.decode(letter.encode() * 40)
            library.send_multipart([b"", b"1.0", b"%d" % number, b"zactor", b"", b"", b"CURVE", key])
        await eventually_in_loop(lambda: bool(refused))
        assert (answers(), refused) == ([(b"0", b"200"), (b"1", b"200"), (b"4", b"400")], ["c" * 40])

        steps = []
        for _ in range(3):
            admission.handshake_succeeded()
            steps.append(([request for request, _ in answers()], handover[-1:] == [True]))
        assert steps == [([], False), ([b"2"], True), ([b"3"], False)]
    finally:
        library.close(0)
        admission.close()
        context.term()


def test_a_handshake_without_a_key_is_told_from_one_that_was_cut_short() -> None:
    assert "zactor key new" in why_handshake_failed(0, zmq.PROTOCOL_ERROR_ZMTP_MECHANISM_MISMATCH)
    assert "not finished" in why_handshake_failed(0, 0)
