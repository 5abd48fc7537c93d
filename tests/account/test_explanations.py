"""An exception is explained only by a refusal, a failed ask or a fault, and a dead letter only by its reason."""

from __future__ import annotations

import json
import struct

import pytest

from zactor import ActorFailed, AskTimeout, ConnectionLost, DiskFull, Failure, Refused, TooLarge
from zactor.account.expectations import Expectations
from zactor.account.files import RECORDS_MAX, AccountFile, has_ended_in_order, records_in
from zactor.account.run_account import RunAccount
from zactor.account.troubles import KINDS_MAX
from zactor.account.witness import KernelWitness, is_explained
from zactor.errors import DiskFailed
from zactor.judges import about
from zactor.values.secrets.secret import Secret


class OwnFailure(Failure):
    pass


class Declined(Refused):
    pass


def caused(error, cause):
    error.__cause__ = cause
    return error


def in_context(error, context):
    error.__context__ = context
    return error


def ring():
    first, second = KeyError(), ValueError()
    return caused(first, caused(second, first))


def raised(function):
    try:
        function()
    except Exception as error:
        return error
    raise AssertionError("it has not raised")


def parse():
    json.loads("")


def witnessed(*allow):
    account = RunAccount(allow)
    return account, KernelWitness(account.note, lambda: 4.25)


@pytest.mark.parametrize(
    "error",
    [
        Declined(),
        DiskFull(),
        DiskFailed(),
        AskTimeout(),
        ActorFailed(),
        caused(RuntimeError(), caused(OSError(), ConnectionLost())),
        ExceptionGroup("all", [AskTimeout(), Declined()]),
    ],
    ids=repr,
)
def test_a_refusal_a_failed_ask_and_a_fault_explain(error):
    assert is_explained(error)


@pytest.mark.parametrize(
    "error",
    [
        KeyError(),
        TimeoutError(),
        ConnectionError(),
        SystemExit(0),
        OwnFailure(),
        TooLarge(),
        in_context(KeyError(), AskTimeout()),
        ExceptionGroup("one", [AskTimeout(), KeyError()]),
        ring(),
    ],
    ids=repr,
)
def test_nothing_else_explains(error):
    assert not is_explained(error)


def test_an_exception_is_counted_with_its_first_example_and_the_users_line():
    account, witness = witnessed()

    for actor in ("parser/0", "parser/1", "parser/0"):
        witness.raised(actor, "handler", raised(parse))

    [trouble] = account.troubles()
    place = f"parse() (test_explanations.py:{parse.__code__.co_firstlineno + 1})"
    assert trouble.line().startswith(
        f"unexplained: parser/0 raised JSONDecodeError 3 times, first at 4.2 s in {place}: "
    )


@pytest.mark.parametrize(
    "name", ["JSONDecodeError", "json.decoder.JSONDecodeError", "ValueError", "parse()", "raised()"]
)
def test_an_exception_is_allowed_by_its_class_a_base_or_a_function(name):
    account, witness = witnessed(name, "other")

    witness.raised("parser", "handler", raised(parse))

    assert (account.troubles(), account.used) == ((), {name})


@pytest.mark.parametrize("name", ["parse", "parser", "KeyError", "Error"])
def test_other_names_do_not_allow_an_exception(name):
    account, witness = witnessed(name)

    witness.raised("parser", "handler", raised(parse))

    assert len(account.troubles()) == 1


def test_a_class_named_error_is_shown_with_its_module():
    account, witness = witnessed()

    witness.raised("parser", "handler", raised(lambda: struct.unpack(">I", b"")))

    assert account.troubles()[0].what == "parser raised struct.error"


def test_a_text_stays_one_line_without_secrets_or_control_characters():
    account, witness = witnessed()

    witness.raised("a", "handler", ValueError(f"{Secret('hunter2')!r}\n\x1b[2J{'x' * 1000}"))

    line = account.troubles()[0].line()
    assert not any(each in line for each in ("hunter2", "\n", "\x1b"))
    assert len(line) < 300


@pytest.mark.parametrize("reason", ["undecodable", "unhandled", "cycle", "too large", "forbidden", "a new reason"])
def test_a_dead_letter_is_unexplained_unless_its_reason_is_known_to_explain(reason):
    account, witness = witnessed()

    for known in ("full", "expired", "failed", "taken back"):
        witness.undelivered(known, "Other", "a", "b", 1)
    witness.undelivered(reason, "Note", "a", "b", 7)

    assert [(each.allow, each.count) for each in account.troubles()] == [(("Note",), 7)]


@pytest.mark.parametrize("reason", ["unknown", "stopped", "peer lost"])
@pytest.mark.parametrize(
    ("target", "is_reported"),
    [
        ("shop", False),
        ("shop/till", False),
        ("carts:ada", False),
        ("carts#3", False),
        ("@client-1", False),
        ("returner", False),
        ("shop/tlil", True),
        ("shpo", True),
        ("quitter", True),
    ],
)
def test_a_message_for_an_actor_that_is_away_is_explained_if_that_actor_was_meant_to_run(reason, target, is_reported):
    account, witness = witnessed()
    for name in ("shop", "carts/0", "quitter", "returner"):
        witness.created(name, {})
    witness.quit("quitter")
    witness.quit("returner")

    witness.undelivered(reason, "Note", "a", target, 1)
    witness.created("shop/till", {})
    witness.created("returner", {})
    account.close()

    assert [each.actor for each in account.troubles()] == [target] * is_reported


def test_the_kinds_of_an_account_have_a_bound():
    account, witness = witnessed()

    for number in range(3 * KINDS_MAX):
        witness.undelivered("unhandled", f"Message{number}", "a", "b", 1)

    assert len(account.troubles()) == KINDS_MAX


def test_an_answer_in_any_run_meets_the_expectation_of_a_campaign():
    runs = [Expectations() for _ in range(3)]
    runs[0].expect_answers({"write": 400, "cas": 1, "steal": 5}, ())
    runs[1].expect_answers({"write": 10, "cas": 3}, {"cas"})
    runs[2].expect_answers({"write": 2, "cas": 1}, ())
    campaign = Expectations()

    for run in runs:
        campaign.merge(run)

    assert [each.line() for each in campaign.unmet(["steal"])] == ["unchecked: no write was answered, of 412 calls"]
    assert list(campaign.unused(["steal", "cas"], ())) == ["'cas' has allowed nothing."]


def test_a_misspelt_entry_of_allow_gets_a_suggestion():
    account, witness = witnessed()
    witness.raised("parser", "handler", raised(parse))

    sentences = Expectations().unused(["parse", "TimeoutEror", "TimeoutError"], account.troubles())

    assert list(sentences) == [
        "'parse' has allowed nothing. Did you mean 'parse()'?",
        "'TimeoutEror' has allowed nothing. Did you mean 'TimeoutError'?",
        "'TimeoutError' has allowed nothing.",
    ]


def test_the_file_of_a_process_has_a_bound_survives_a_cut_and_shows_an_orderly_end(tmp_path):
    path = tmp_path / "a.1.account"
    file = AccountFile(path)
    witness = KernelWitness(file.note, lambda: 0.0)
    for _ in range(RECORDS_MAX + 5):
        witness.raised("a", "handler", KeyError("\ud800"))
    witness.raised("a", "handler", ValueError())
    assert not has_ended_in_order(path)

    file.close()

    assert has_ended_in_order(path)
    assert len(list(records_in(path))) == RECORDS_MAX + 1
    path.write_bytes(path.read_bytes()[:-20])
    assert len(list(records_in(path))) == RECORDS_MAX


def test_a_message_that_a_client_cannot_read_is_not_explained():
    account = RunAccount()

    KernelWitness(account.note, lambda: 0.0).undelivered("undecodable", "Note", "shop", "@client-1", 1)

    assert [each.actor for each in account] == ["@client-1"]


@pytest.mark.parametrize("kinds", [(), (int,), (None,)])
def test_an_invariant_is_only_about_actors(kinds):
    with pytest.raises(TypeError, match="takes classes of actors"):
        about(*kinds)
