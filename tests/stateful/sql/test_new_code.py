"""Queries after a deploy: before, during and after `state upgrade`."""

import contextlib
import warnings

import pytest

from tests.stateful.checks.places import Deployment
from tests.stateful.sql.records import Put
from tests.values.samples import module
from zactor import QueryWarning, UserError
from zactor.stateful.entities.messages import RewriteEntities

pytestmark = pytest.mark.costly

CODE = """
class Size(enum.Enum):
    SMALL = 1
    LARGE = 2

@dataclasses.dataclass
class Line:
    qty: int
    size: Size

class Box(Actor, durable=True, keyed=True):
    def on_start(self):
        self.name = self.key
        self.euros = 2
        self.line = Line(5, Size.SMALL)
        self.rows = Table({1: Line(6, Size.LARGE)})

    @on
    def put(self, message: Put) -> None:
        self.name = "box"
"""
IMPORTS = """import dataclasses, enum, functools
from tests.stateful.sql.records import Put
from zactor import Actor, Table, field, on
"""
OUTDATED = "of 3 entities of t still need a default or an upgrade; first run: zactor state upgrade t"
VERSION = "keyed=True):", "keyed=True, version=2):\n    def upgrade(self, version):\n        {}\n"
HELPER = "class Box", "def convert(box, *_):\n    box.euros *= 100\n\nclass Box"

CHANGES = {  # the edits, an expression, and its value before (None: an error) and after an upgrade
    "a new attribute": ([("euros = 2", "euros = 2; self.vat = 19")], "vat", None, 19),
    "a renamed attribute": (
        [("self.euros", "self.price"), (VERSION[0], VERSION[1].format("self.price = self.euros; del self.euros"))],
        "price",
        None,
        2,
    ),
    "another unit": ([(VERSION[0], VERSION[1].format("self.euros *= 100"))], "euros", None, 200),
    "a helper function": ([HELPER, (VERSION[0], VERSION[1].format("convert(self)"))], "euros", None, 200),
    "an upgrade that is no function": (
        [HELPER, (VERSION[0], "keyed=True, version=2):\n    upgrade = functools.partialmethod(convert)")],
        "euros",
        None,
        200,
    ),
    **{
        way: ([HELPER, (VERSION[0], VERSION[1].format(body))], "euros", None, 200)
        for way, body in {
            "a helper method": "self.fix()\n    fix = convert",
            "a property": "self.unit = 1\n    unit = property(None, convert)",
            "a comprehension": "[convert(self) for _ in 'x']",
            "another name for self": "me = self; convert(me)",
            "its state": "self.__getstate__()['euros'] *= 100  # as convert does",
            "its locals": "convert(locals()['self'])",
        }.items()
    },
    "other row keys": ([(VERSION[0], VERSION[1].format("self.rows[2] = self.rows.pop(1)"))], "row_key", None, 2),
    "a change in place": ([(VERSION[0], VERSION[1].format("self.line.qty += 1"))], "line ->> 'qty'", None, 6),
    "a renamed field": ([("qty: int", "n: int = field(was='qty')")], "line ->> 'n' + value ->> 'n'", 11, 11),
    "a new field": ([("size: Size", "size: Size\n    vat: int = 7")], "line ->> 'vat' + value ->> 'vat'", None, 14),
    "other numbers of members": ([("SMALL = 1", "SMALL = 2"), ("LARGE = 2", "LARGE = 1")], "line ->> 'size'", 2, 2),
}


@pytest.mark.parametrize("change", CHANGES)
def test_an_old_entity_has_the_new_value_or_fails_the_query(monkeypatch, change):
    def deployed(code):
        return deployment.started({"t": module(IMPORTS + code, "things").Box})

    deployment = Deployment(monkeypatch)
    edits, expression, before, after = CHANGES[change]
    code = CODE
    for old, new in edits:
        code = code.replace(old, new)
    sql = f"select {expression}, name from t join t_rows using (key) order by key"
    with deployed(CODE) as stage:
        for key in "abc":
            stage.ask(f"t:{key}", Put(values={}))
    with deployed(code) as stage:
        stage.ask("t:a", Put(values={}))
        if before is None:
            with pytest.raises(UserError, match=f"2 {OUTDATED}"):
                stage.query(sql)
        else:
            assert stage.query(sql) == [(after, "box")] * 3
        assert stage.query("select count(*) from t") == [(3,)]
        if "convert" not in code:  # other code than `upgrade` may change anything
            assert stage.query("select name from t") == [("box",)] * 3

        start = b""
        while start := stage.ask("t#0", RewriteEntities(start=start)).start:
            with contextlib.suppress(UserError):
                assert stage.query(sql) == [(after, "box")] * 3
        assert stage.query(sql) == [(after, "box")] * 3


@pytest.mark.parametrize("line", ["fill(self)", "self.__dict__['vat'] = 19", "if self.key: self.vat = 19"])
def test_a_default_that_the_bytecode_leaves_open_needs_an_upgrade_or_a_word_on_null(monkeypatch, line):
    deployment = Deployment(monkeypatch)
    with deployment.started({"t": module(IMPORTS + CODE, "things").Box}) as stage:
        stage.ask("t:old", Put(values={}))
    code = CODE.replace("euros = 2", f"euros = 2\n        {line}") + "def fill(box): box.vat = 19"
    with deployment.started({"t": module(IMPORTS + code, "things").Box}) as stage:
        stage.ask("t:new", Put(values={}))
        with pytest.raises(UserError, match=r"1 of 2 entities of t have not stored vat.*state upgrade t"):
            stage.query("select sum(vat) from t")
        with pytest.warns(QueryWarning, match="have not stored vat"):
            assert stage.query("select sum(coalesce(vat, 19)) from t") == [(38,)]

        start = b""
        while start := stage.ask("t#0", RewriteEntities(start=start)).start:
            pass
        assert stage.query("select vat from t") == [(19,), (19,)]


WITH_SETTINGS = """
class Look(Message[list]):
    pass

def fill(box):
    box.vat = 7

class Box(Actor, durable=True, keyed=True):
    vat: int = 19
    tiers: list[int] = []

    def on_start(self):
        self.name = self.key

    @on
    def put(self, message: Put) -> None:
        self.name = "box"

    @on
    def look(self, message: Look) -> list:
        return [self.vat, len(self.tiers)]

    def reduce(self):
        self.vat = 7
"""
VAT = "2 of 2 entities of t have not stored vat, which on_start may set"
TIERS = VAT.replace("vat", "tiers")
LACKING = "2 of 2 entities of t still need a default"

STARTS = {  # a new line in `on_start`: the topology's settings, the error for old entities, and the right row
    "self.vat = 7": ({}, LACKING, (7, 0)),
    "self.vat = 8": ({"vat": 16}, LACKING, (8, 0)),
    "self.vat = 19": ({"vat": 16}, LACKING, (19, 0)),
    "self.vat = 16": ({"vat": 16}, None, (16, 0)),
    "self.reduce()": ({}, LACKING, (7, 0)),
    "self.vat = 19; self.tiers = []": ({}, None, (19, 0)),
    "self.gross = 100 + self.vat": ({}, None, (19, 0)),
    "self.vat += 1": ({}, LACKING, (20, 0)),
    "self.vat = 7 if self.key else 16": ({"vat": 16}, VAT, (7, 0)),
    "if self.key: self.vat = 7": ({}, VAT, (7, 0)),
    "self.vat = max(self.vat, 1)": ({"vat": 16}, VAT, (16, 0)),
    "fill(self)": ({}, VAT, (7, 0)),
    "self.tiers.append(1)": ({}, TIERS, (19, 1)),
    "self.tiers = []; self.tiers.append(1)": ({}, TIERS, (19, 1)),
}


@pytest.mark.parametrize("line", STARTS)
def test_a_setting_that_a_new_start_changes_fails_the_query_until_an_upgrade(monkeypatch, line):
    settings, error, after = STARTS[line]
    deployment = Deployment(monkeypatch)
    code = f"{IMPORTS}from zactor import Message{WITH_SETTINGS}"
    with deployment.started({"t": module(code, "things").Box}, **settings) as stage:
        for key in "ab":
            stage.ask(f"t:{key}", Put(values={}))
    new = module(code.replace("name = self.key", f"name = self.key\n        {line}"), "things")
    sql = "select vat, json_array_length(tiers) from t"
    with deployment.started({"t": new.Box}, **settings) as stage, warnings.catch_warnings():
        warnings.simplefilter("ignore", QueryWarning)
        with pytest.raises(UserError, match=error) if error else contextlib.nullcontext():
            assert stage.query(sql) == [after] * 2

        start = b""
        while start := stage.ask("t#0", RewriteEntities(start=start)).start:
            pass
        said = "select coalesce(vat, 16), json_array_length(coalesce(tiers, '[]')) from t"  # a start may store neither
        assert stage.query(said if "max" in line or "fill" in line else sql) == [after] * 2
        assert tuple(stage.ask("t:a", new.Look())) == after
