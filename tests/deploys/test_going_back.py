"""What a return takes back: the names of states and the consents to drop fields. And what it says that it leaves."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.launchers.virtual_runs import built, node
from zactor.cli.common import say
from zactor.cli.deploys.arguments import home_with_releases
from zactor.deploys.planning.returning import as_stored, check_leftovers, is_return
from zactor.deploys.planning.starting import prepare_launch
from zactor.deploys.planning.wanted import WantedRelease, of_store
from zactor.deploys.releases import dropped
from zactor.deploys.releases.dropped import consents_of, with_dropped
from zactor.deploys.releases.gathering import PresentCode
from zactor.deploys.releases.kept_topology import changed_secrets, with_secrets, without_secrets
from zactor.deploys.releases.store import DONE, FAILED, ReleaseStore, release_before
from zactor.errors import Refused, UserError
from zactor.launchers.state.memory import (
    NO_CONSENT,
    Consent,
    Record,
    StateMemory,
    StatePlace,
    read_memory,
    write_memory,
)
from zactor.live.home.folders import Home
from zactor.topology.model import Env, Topology, with_code


def of(words: str, **facts: Any) -> Topology:
    """Return a topology for words such as `b<a c*2`: b was a, and c has two replicas."""
    nodes = []
    for word in words.split():
        name, _, replicas = word.partition("*")
        name, _, was = name.partition("<")
        nodes.append(node(name, int(replicas) if replicas else None, was=was, **facts))
    return with_code(built(*nodes), "")


class History:
    """The releases and the states of a topology that is down."""

    def __init__(self, folder: Path) -> None:
        self.home = Home(folder, "t")
        self.store = ReleaseStore(self.home, print)

    def add(self, topology: Topology, outcome: str = DONE, **more: Any) -> None:
        self.store.end(self.store.begin(topology, "up", [], **more), outcome)
        if outcome == DONE:
            self.store.accept(topology)

    def has_states(self, names: str) -> None:
        write_memory(self.home, StateMemory(records=dict.fromkeys(names.split(), Record(StatePlace(), "", ""))))

    def back(self, consent: Consent = NO_CONSENT, fields: tuple[str, ...] = ()) -> Topology:
        wanted = of_store(self.home, (), say, goes_back=True)
        prepare_launch(self.home, wanted, fields, consent, say)
        self.add(wanted.topology, restores=wanted.restores)
        return wanted.topology

    def forward(self, topology: Topology) -> Topology:
        prepare_launch(self.home, wanted := WantedRelease(topology, present=PresentCode()), (), Consent(), say)
        self.add(wanted.topology)
        return wanted.topology


@pytest.fixture
def history(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> History:
    monkeypatch.setattr("os.fsync", lambda _handle: None)
    monkeypatch.setattr(dropped, "apart", lambda work, *given: work(*given))
    monkeypatch.setattr("zactor.topology.instances.kinds_in", lambda *_given: {})
    return History(tmp_path)


def formers(topology: Topology) -> str:
    return " ".join(f"{each.name}<{each.was}".rstrip("<") for each in topology.nodes.values())


# --- names
@pytest.mark.parametrize(
    ("releases", "states", "expected"),
    [
        (["a", "b<a"], "b", "a<b"),
        (["a", "b<a"], "a", "a"),  # a save from before was restored
        (["a", "b"], "a b", "a"),
        (["a*3", "b<a*2"], "b/0 b/1 a/2", "a<b"),
        (["a*2", "a"], "a a/1", "a<a"),
        (["a", "b<a", "c<b"], "a", "b<a"),
        (["a", "b<a", "a b"], "a b", "b"),
        (["a", "!b<a", "!c<b"], "c", "a<c"),
        (["a", "!b<a", "!c<b"], "b", "a<b"),
    ],
)
def test_a_return_takes_each_state_from_the_name_that_has_it_now(history, releases, states, expected) -> None:
    for words in releases:
        history.add(of(words.lstrip("!")), FAILED if "!" in words else DONE)
    history.has_states(states)

    assert formers(history.back()) == expected


@pytest.mark.parametrize(
    ("words", "expected"), [("c<b", "c<a"), ("c", "c<a"), ("d<c", "d<a"), ("a c", "a c"), ("e", "e")]
)
def test_the_files_get_their_state_back_after_two_returns(history: History, capsys, words: str, expected: str) -> None:
    for each in ("a", "b<a", "c<b"):
        history.add(of(each))
    for states in "cb":
        history.has_states(states)
        history.back()
    history.has_states("a")

    assert formers(history.forward(of(words))) == expected
    assert ("c starts empty: an earlier rename moved its state to the node a" in capsys.readouterr().err) == (
        words == "a c"
    )


@pytest.mark.parametrize(("kind", "expected"), [("hello.greeter", "a<b"), ("other", "a")])
def test_a_reverted_file_takes_a_rename_back_for_the_same_kind(history: History, kind: str, expected: str) -> None:
    history.add(of("a"))
    history.add(of("b<a"))
    history.has_states("b")

    assert formers(history.forward(of("a", kind=kind))) == expected


def test_a_return_refuses_to_leave_a_state_with_another_node_unless_that_is_meant(history, capsys) -> None:
    history.add(of("a b", durable=1))
    history.add(of("b<a", durable=1), discarded=["b"])
    history.has_states("b")
    wanted = of_store(history.home, (), say, goes_back=True)

    with pytest.raises(Refused, match=r"moved the state of the node a to the node b.* up --back --adopt-state b"):
        check_leftovers(history.home, wanted, NO_CONSENT, say)

    assert formers(history.back(Consent(adopt=("b",)))) == "a b"
    said = capsys.readouterr().err
    assert "a has no state any more" in said
    assert "release 2 was allowed to discard the state of b" in said


@pytest.mark.parametrize(("discard", "names"), [((), {"a/0", "c"}), (("a",), {"b", "c"}), (("a/*",), {"b", "c"})])
def test_a_renamed_durable_actor_is_tried_on_the_state_that_it_takes_over(history, discard, names) -> None:
    history.has_states("a/0 c")

    wanted, checked = as_stored(history.home, WantedRelease(of("b<a c", durable=1)), ["b", "c"], Consent(discard))

    assert checked == {each.instances[0].name for each in wanted.topology.processes} == names


@pytest.mark.parametrize(("discard", "name"), [((), "a"), (("a",), "a/0"), (("unknown", "a/0"), "a")])
def test_a_renamed_actor_is_tried_on_its_last_state_and_not_on_one_that_it_left_behind(history, discard, name) -> None:
    history.has_states("a a/0")
    memory = read_memory(history.home)
    memory.records["a/0"] = replace(memory.records["a/0"], is_active=False)
    write_memory(history.home, memory)

    _, checked = as_stored(history.home, WantedRelease(of("b<a", durable=1)), ["b"], Consent(discard))

    assert checked == {name}


def test_the_commands_in_the_refusal_of_a_return_go_back(history: History) -> None:
    history.add(of("a"))
    history.add(of("b"))
    wanted = of_store(history.home, (), say, goes_back=True)

    with pytest.raises(UserError, match=r"^up f --back --adopt-state a --adopt-state b$"), wanted.advising():
        raise UserError("up f --adopt-state a --adopt-state b")


@pytest.mark.parametrize(("words", "name"), [([], "shop-test"), (["stage=prod", "a.key=@-"], "shop-prod")])
def test_a_variable_chooses_whose_releases_are_meant(tmp_path: Path, monkeypatch, words, name) -> None:
    monkeypatch.delenv("ZACTOR_DIR", raising=False)
    (tmp_path / "t.yaml").write_text('{name: "shop-${stage}", vars: {stage: test}, nodes: {}}')
    ReleaseStore(Home(tmp_path / ".zactor/shop-test", "shop-test"), print).accept(
        replace(of("a"), folder=str(tmp_path))
    )

    assert home_with_releases(tmp_path / "t.yaml", None, words).name == name


# --- secrets
def with_env(topology: Topology, layer: Env, **of_files: str) -> Topology:
    processes = (replace(each, env=(layer,), environment=of_files | layer.values) for each in topology.processes)
    return replace(topology, processes=tuple(processes))


FILE = Env(files=("a.env",))


@pytest.mark.parametrize("later", ["a", "b<a"])
@pytest.mark.parametrize(
    ("before", "after", "names"),
    [
        ((FILE, {"A": "1", "B": "1", "C": "1"}), (FILE, {"A": "1", "B": "2", "D": "1"}), "env.B env.C env.D"),
        ((Env(), {}), (FILE, {"A": "1"}), ""),
        (
            (Env({"A": "1", "MY_TOKEN": "1"}), {}),
            (Env({"A": "2", "MY_TOKEN": "2", "B_TOKEN": "1"}), {}),
            "env.MY_TOKEN",
        ),
    ],
)
def test_a_release_names_the_variables_that_no_return_puts_back(before, after, names: str, later: str) -> None:
    old, new = (with_env(of(words), layer, **values) for words, (layer, values) in (("a", before), (later, after)))

    assert changed_secrets(old, new) == names.split()


def test_a_release_names_a_variable_that_changes_while_its_node_goes() -> None:
    old = with_env(of("a"), FILE, A="1")

    assert [changed_secrets(old, with_env(of("b"), FILE, A=value)) for value in "12"] == [[], ["env.A"]]


def secret(words: str, value: str) -> Topology:
    return of(words, settings={"key": value}, secrets=("key",), written_secrets=(("key",),))


def test_a_written_secret_is_named_when_it_changes_and_follows_its_node_back() -> None:
    assert [changed_secrets(secret("a", "one"), secret("b<a", value)) for value in ("one", "two")] == [[], ["a.key"]]
    assert with_secrets(without_secrets(secret("a<b", "one")), secret("b<a", "two")).nodes["a"].settings["key"] == "two"


@pytest.mark.parametrize("fails_first", [False, True])
def test_a_changed_secret_is_a_release_of_its_own_which_a_return_names(history, capsys, fails_first: bool) -> None:
    history.add(of("a"))
    history.add(of("a b"))
    history.add(of("a b"), FAILED if fails_first else DONE, unkept=["env.REGION"])
    history.add(of("a b"))

    assert release_before(history.store.releases()) == 2
    assert formers(history.back()) == "a b"
    assert "release 3 has changed env.REGION" in capsys.readouterr().err
    assert formers(history.back()) == "a"


@pytest.mark.parametrize(
    ("removed", "name"),
    [
        (secret("a", "one"), "a.key"),
        (with_env(of("a"), FILE, A="1"), "a.env"),
        (with_env(of("a"), Env({"A": "1", "MY_TOKEN": "1"})), "env.MY_TOKEN"),
        (with_env(of("a"), Env({"A": "1"})), ""),
    ],
)
def test_a_return_names_the_sources_that_may_have_changed_while_unused(history, capsys, removed, name: str) -> None:
    history.add(removed)
    history.add(of("b"))
    wanted = WantedRelease(removed, restores=history.store.releases()[0])

    check_leftovers(history.home, wanted, NO_CONSENT, say)

    assert capsys.readouterr().err.partition("uses the present values of ")[2].strip() == name


# --- consents
@dataclass
class Ticket:
    seat: int


def dropping(words: str, *fields: str) -> Topology:
    topology = of(words, durable=1)
    return with_dropped(topology, fields, [each.name for each in topology.processes])


def test_a_return_does_not_bring_back_a_consent_that_has_ended(history: History) -> None:
    history.add(dropping("a", "Ticket.row"))
    history.add(dropping("a b"))

    assert consents_of(history.back()) == {}


def test_a_return_ends_the_consent_for_a_field_that_its_code_has(history: History) -> None:
    history.add(dropping("a"))
    history.add(dropping("a b", "Ticket.row", "Ticket.seat"))

    assert consents_of(history.back(fields=("Ticket.seat",))) == {"a": ("Ticket.row",)}


def test_a_consent_stays_with_the_state_of_a_node_that_is_removed_or_renamed(history: History) -> None:
    history.add(dropping("a b", "Ticket.row"))
    history.forward(dropping("c<b"))

    assert history.store.consents() == dict.fromkeys("ac", ("Ticket.row",))
    assert consents_of(history.forward(dropping("a b c"))) == dict.fromkeys("ac", ("Ticket.row",))


def test_the_consents_of_a_save_count_at_the_first_start_unless_the_field_is_back(history: History) -> None:
    history.store.keep_consents({"a": ("Ticket.row", "Ticket.seat")})

    assert consents_of(history.forward(dropping("a"))) == history.store.consents() == {"a": ("Ticket.row",)}


def test_a_dropped_field_counts_as_a_return_only_on_a_disk_without_releases(history: History) -> None:
    wanted = WantedRelease(dropping("a"), present=PresentCode())
    history.add(dropping("a"), FAILED)
    assert [is_return(history.store, wanted, fields) for fields in ([], ["Ticket.row"])] == [False, True]

    history.add(dropping("a"))
    assert not is_return(history.store, wanted, ["Ticket.row"])
