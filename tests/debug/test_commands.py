"""Traces, diagrams and `lost` show the commands of state machines, and mark only what has gone wrong."""

from __future__ import annotations

import io
import json
import random
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

import msgspec
import pytest

from nodes.files import FilesClient
from nodes.files import operations as files
from nodes.files.metaserver.namespace import Namespace
from nodes.kv import KvClient
from nodes.paxos.configs import encode_quorums
from nodes.paxos.messages import NO_OP
from nodes.paxos.quorums import flexible
from nodes.raft.log import members_entry
from nodes.raft.members import Members
from nodes.raft.messages import EntryType
from zactor import Actor, Entry, Message, Refused, Replicated, Secret, SessionClient, on
from zactor.cli.commands import lost, trace
from zactor.debug.display.commands import NO_MACHINE, batch_commands, opened, paxos_commands, raft_commands
from zactor.debug.display.diagram_steps import steps_of
from zactor.debug.display.formatting import text_of_value
from zactor.debug.request.folding import folded
from zactor.debug.request.listing import requests_in
from zactor.debug.request.reading import read_request
from zactor.debug.runs.dead_letters import DeadLetter
from zactor.debug.runs.run import RunFolder
from zactor.debug.runs.trace import Traces
from zactor.logs.reading.where import WhereCondition
from zactor.message import encode, format_id
from zactor.recording.file import Mapped
from zactor.recording.machines import shapes_of
from zactor.recording.recorder import Recorder
from zactor.replication.members.membership import KeptOut
from zactor.replication.messages import Submit
from zactor.replication.requests import session_records
from zactor.replication.requests.batches import encode_records
from zactor.sim.virtual import Virtual
from zactor.topology.model import Instance
from zactor.topology.plugins import registry


class Pay(msgspec.Struct, array_like=True, tag=0):
    cents: int
    pin: Secret | None = None


class Close(msgspec.Struct, array_like=True, tag=1):
    cents: int


class Audit(msgspec.Struct, tag=True):
    year: int


class Till:
    """A user's state machine."""

    command_type = Pay | Close | Audit
    answer_type = Close

    def apply(self, entries: Sequence[Entry]) -> list[bytes]:
        return [encode(Close(7)) for _ in entries]

    def query(self, body: bytes) -> bytes:
        raise Refused("closed")

    def snapshot(self) -> Iterator[bytes]:
        return iter(())

    def restore(self, parts: Iterable[bytes]) -> None: ...

    def digest(self) -> int:
        return 0

    def end_session(self, session: int) -> None: ...

    def events(self) -> list[Any]:
        return []


class Note(Message[None]):
    how: str


class Put(Message[None]):
    name: str


class Clerk(Actor):
    store: Replicated

    @on
    def put(self, message: Put) -> None:
        pass

    @on(interleave=True)
    async def note(self, message: Note) -> None:
        if message.how == "namesake":
            self.tell(self.ref, Put(name="tea"))
            await self.sleep(0.01)
        if message.how in ("kv", "namesake"):
            client = KvClient(self, self.store)
            await client.put(b"shelf", b"jasmine")
            await client.get(b"shelf")
        elif message.how == "together":
            self.client = KvClient(self, self.store)
            await self.client.put(b"first", b"")
            for _ in range(3):
                self.tell(self.ref, Note(how="shared"))
            await self.sleep(1)
        elif message.how == "shared":
            await self.client.put(b"shelf", b"jasmine")
        elif message.how == "files":
            await FilesClient(self, self.store).put(io.BytesIO(), "/tea.txt")
        else:
            session = SessionClient(self, self.store)
            await session.submit(encode(Pay(5, Secret("hunter2"))))
            with pytest.raises(Refused):
                await session.query(b"total")


def record(folder: Path, kind: str, how: str, *, is_inline: bool = False, **settings: object) -> Traces:
    """Record a `Note` to a clerk, whose store has no leader yet."""
    virtual = Virtual(1)
    peers = ["kv/0", "kv/1", "kv/2"]
    recorders = []
    for process, names in enumerate([[*peers, "clerk"]] if is_inline else [[each] for each in (*peers, "clerk")]):
        kernel = virtual.add(f"p{process}")
        about = {"instances": [Instance(name, name, "", "", {}, {}, None) for name in names]}
        recorders.append(Recorder(kernel, Mapped(folder / f"p{process}.1.rec", 0, 0), about.copy))
        for name in names:
            if name == "clerk":
                kernel.life.add(name, Clerk, links={"store": peers})
            else:
                links = {"peers": [each for each in peers if each != name]} | (
                    {"servers": []} if how == "files" else {}
                )
                kernel.life.add(name, registry.find(kind, folder), settings, links=links)
    virtual.add("outside")
    virtual.start()
    virtual.run(seconds=0.01)
    outside = virtual.outside("outside")
    virtual.result(outside.ask(outside.to("clerk"), Note(how=how)))
    virtual.run(seconds=0.01)
    for recorder in recorders:
        recorder.close()
    return Traces(list(folder.glob("*.rec")))


def traced(traces: Traces, capsys: pytest.CaptureFixture[str], *, as_json: bool = False) -> str:
    number = traces.last_of("Note")
    assert number is not None
    trace._trace(traces, number, number, "json" if as_json else "all")
    return capsys.readouterr().out


@pytest.mark.parametrize(
    ("kind", "carrier", "is_inline"),
    [("raft.peer", "AppendEntries", False), ("paxos.peer", "AcceptSlots", False), ("raft.peer", "AppendEntries", True)],
)
def test_a_put_is_shown_in_each_message_and_a_redirection_is_no_failure(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], kind: str, carrier: str, is_inline: bool
) -> None:
    traces = record(tmp_path, kind, "kv", is_inline=is_inline, machine="kv.store")
    text = traced(traces, capsys)
    rows = [json.loads(line) for line in traced(traces, capsys, as_json=True).splitlines()]
    run = RunFolder(tmp_path)
    steps = steps_of(run, range(len(run.messages)))

    for name in ("Submit", carrier):
        assert f"{name}(commands=[Put(key=b'shelf', value=b'jasmine'" in text
        assert any(step.text.startswith(f"{name}(commands=[Put(key=b'shelf'") for step in steps)
    assert "Query(query=Get(key=b'shelf')" in text
    assert any(step.text.startswith("[Written(revision=") for step in steps)
    (submit,) = (row["fields"] for row in rows if row["message"] == Submit.wire)
    assert (submit["commands"][0]["type"], len(submit["bodies"])) == ("Put", 1)  # programs may read the bytes
    assert "redirected: kv/" in text
    assert "FAILED" not in text
    assert not any(row["failure"] for row in rows)
    assert any(step.text.startswith("NotLeader: ") for step in steps)
    assert not any(step.is_bad for step in steps)


@pytest.mark.parametrize(("where", "wire"), [([], Put.wire), (["name=tea"], Put.wire), (["key=shelf"], Submit.wire)])
def test_a_message_goes_before_a_later_command_of_its_name(tmp_path: Path, where: list[str], wire: str) -> None:
    traces = record(tmp_path, "raft.peer", "namesake", machine="kv.store")
    conditions = [WhereCondition(each) for each in where]

    number = traces.last_of("Put", conditions)

    assert read_request(traces, traces.root_of(number), number).subject.wire == wire
    assert [each.id for each in requests_in(traces, "Put", conditions)] == [number]


@pytest.mark.parametrize("key", ["shelf", "b'shelf'"])
def test_a_command_is_found_as_it_is_shown_and_its_replication_is_folded(tmp_path: Path, key: str) -> None:
    traces = record(tmp_path, "raft.peer", "kv", machine="kv.store")
    conditions = [WhereCondition(f"key={key}")]
    number = traces.last_of("Put", conditions)

    request = read_request(traces, traces.root_of(number), number)

    assert [each.id for each in requests_in(traces, "Put", conditions)] == [number]
    assert traces.last_of("Put", [WhereCondition("key=other")]) is None
    assert request.subject.wire == Submit.wire
    assert {part.sort for part in request.parts} >= {"way", "sync"}
    assert folded(request).rows[-1].message is request.subject is not request.messages[-1]


def test_the_commands_of_a_users_machine_are_shown_without_their_secrets(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(registry, "_machines_found", lambda: {"own.till": f"{__name__}:Till"})
    traces = record(tmp_path, "raft.peer", "till", machine="own.till")
    text = traced(traces, capsys)
    number = traces.last_of("Submit")
    assert number is not None
    letter = DeadLetter(0, "cancelled", "Submit", format_id(number), "clerk", "kv/0", "p0")

    assert "Submit(commands=[Pay(cents=5, pin=***)]" in text
    assert "AppendEntries(commands=[Pay(cents=5, pin=***)]" in text
    assert "REFUSED: closed" in next(line for line in text.splitlines()[::-1] if 'Query(query="total"' in line)
    assert lost._with_commands([letter], tmp_path)[0].message.startswith("Submit(commands=[Pay(cents=5, pin=***)]")


def test_a_request_has_a_row_for_a_submit_that_another_request_has_caused(tmp_path: Path) -> None:
    traces = record(tmp_path, "raft.peer", "together", machine="kv.store")
    notes = requests_in(traces, "Note", [WhereCondition("how=shared")])

    requests = [read_request(traces, traces.root_of(each.id), each.id) for each in notes]

    submits = [[each for each in request.subject.effects if each.name == "Submit"] for request in requests]
    assert len({(submit.id, submit.target, submit.fate) for (submit,) in submits}) == 1
    assert [submit.note for (submit,) in submits].count("sent for another request, too") == 2
    assert all(submit.path_ns for (submit,) in submits)


def test_the_commands_of_the_file_system_are_shown(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    dated = encode(files.GetDated(encode(files.GetContent("/tea.txt"))))

    assert 'Submit(commands=[Create(path="/tea.txt"' in traced(record(tmp_path, "files.metadata", "files"), capsys)
    assert (
        text_of_value(opened(dated, shapes_of(Namespace).queries))
        == 'GetDated(question=GetContent(path="/tea.txt", reads_ranges=false))'
    )


@pytest.mark.parametrize(
    ("body", "declared", "plain"),
    [
        (encode(Close(5)), "Close(cents=5)", "[1, 5]"),
        (encode((0, 5)), "Pay(cents=5)", "[0, 5]"),  # from before the field `pin`
        (encode((2, 5)), "[2, 5]", "[2, 5]"),
        (encode((0,)), "[0]", "[0]"),
        (encode((1, 5, 6)), "[1, 5, 6]", "[1, 5, 6]"),
        (msgspec.json.encode(Audit(9)), "Audit(year=9)", '{"type": "Audit", "year": 9}'),
        (b"5", '"5"', '"5"'),
        (b"{add 5", '"{add 5"', '"{add 5"'),
        (b"\xff\x00", r"b'\xff\x00'", r"b'\xff\x00'"),
        (encode(Secret("hunter2")) + b"\xff", r"b'\xd9L***\xff'", r"b'\xd9L***\xff'"),
    ],
)
def test_a_body_has_names_only_if_it_fits_its_type(body: bytes, declared: str, plain: str) -> None:
    assert text_of_value(opened(body, shapes_of(Till).commands)) == declared
    assert text_of_value(opened(body, NO_MACHINE.commands)) == plain


@pytest.mark.parametrize("value", [None, "add", 5, ["add"], {"add": len}, property(len)])
def test_an_attribute_that_is_no_type_is_left_to_the_machine(value: object) -> None:
    assert shapes_of(type("Older", (), {"command_type": value})) == NO_MACHINE


def test_each_record_and_entry_is_read_as_its_class_writes_it() -> None:
    submit = Submit(session=1, sequence=2, acknowledged_below=2, bodies=(b"a", b"b"))
    records = [session_records.encode_open(), session_records.encode_change(submit), session_records.encode_end(1)]
    records += [session_records.encode_own(b""), session_records.encode_own(b"c"), session_records.encode_skip(9)]
    members = members_entry(1, Members(("a",), ("b",)))
    batch = batch_commands(encode_records(17, tuple(records)), NO_MACHINE)
    others = [raft_commands(EntryType.EMPTY, b"", NO_MACHINE), raft_commands(members.kind, members.body, NO_MACHINE)]
    others += [paxos_commands(each, NO_MACHINE) for each in (NO_OP, encode_quorums(flexible(["a"])))]

    assert batch.time_ns == 17
    assert text_of_value(batch.commands) == (
        '[OpenSession(), "a", "b", EndSession(session=1), AdvanceTime(), "c", SkipIndices(count=9)]'
    )
    assert [text_of_value(each.commands) for each in others] == [
        "[NoOp()]",
        '[Members(voters=["a"], learners=["b"], outgoing=[])]',
        "[NoOp()]",
        '[Quorums(acceptors=["a"], phase1=1, phase2=1)]',
    ]


def test_a_recovery_and_the_nodes_that_are_kept_out_are_shown() -> None:
    members = members_entry(1, Members(("a",)), KeptOut(("b",), 1, 2))
    shown = [
        batch_commands(encode_records(17, (session_records.encode_recovery(5, 900),)), NO_MACHINE),
        raft_commands(members.kind, members.body, NO_MACHINE),
        paxos_commands(encode_quorums(flexible(["a"]), KeptOut(("b",))), NO_MACHINE),
        paxos_commands(encode_quorums(flexible(["a"]), KeptOut()), NO_MACHINE),
    ]

    assert [text_of_value(each.commands) for each in shown] == [
        "[Renumber(after=5, first=900)]",
        '[Members(voters=["a"], learners=[], outgoing=[], kept_out=["b"])]',
        '[Quorums(acceptors=["a"], phase1=1, phase2=1, kept_out=["b"])]',
        '[Quorums(acceptors=["a"], phase1=1, phase2=1)]',
    ]


def test_any_bytes_can_be_shown() -> None:
    rng = random.Random(1)
    bodies = [encode(Pay(5, Secret("hunter2"))), msgspec.json.encode(Audit(9)), encode([[0, {"a": [1]}]])]
    for _ in range(2_000):
        body = bytearray(rng.choice(bodies))
        body[rng.randrange(min(6, len(body)))] = rng.randrange(256)

        assert text_of_value(opened(bytes(body), shapes_of(Till).commands))
