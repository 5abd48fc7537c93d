"""The model `files.names`, by which trials are judged: a folder whose files have lasting ids.

The metadata server chooses each id, so the model learns the id from the answer of a change. A file has no known id if
that answer was lost, or came before all replicas knew ids. It may then show any id that no other file has had.
"""

from __future__ import annotations

from collections.abc import Sequence
from collections.abc import Set as AbstractSet
from functools import partial
from typing import Any, NamedTuple

from msgspec.structs import replace

from zactor.judges.deductions import shown_of_names
from zactor.judges.history import Call
from zactor.judges.models import Keyed
from zactor.judges.search import NOTHING_SHOWN, CallFacts, Guard, SearchItem


class _File(NamedTuple):
    value: Any
    id: int | None = None
    names: frozenset[str] = frozenset()  # all of them, if the file has several


class _Folder(NamedTuple):
    """The files after their names, sorted, and each known id that a file of the folder has ever had."""

    files: tuple[tuple[str, _File], ...] = ()
    given: frozenset[int] = frozenset()


class FolderModel(Keyed):
    """The model of a folder, which the key of a call names.

        function             answer                          the file under the name
        put name value       id                              keeps its id; is new if it had none or several names
        append name text     id                              keeps its id, or is new
        splice name old      id; False if the file is not    keeps its id. It had the value `old`, is cut to `kept`,
          kept size writes     the version that was read     grows by zeros to `size`, and gets each (start, text)
        create name value    id; False if the name exists    is new
        copy name to         id; False if `name` is missing  `to` is new, also if it existed
        link name to         id; False if `name` is missing  has the name `to`, too
        rename name to       whether `name` existed          takes its id to `to`
        delete name          whether `name` existed
        get name             value and id, or None           (the count of its names may follow the id)
        list                 name, value and id of each file

    A new file has an id that was never given. An id is None until all replicas know ids. An append and a splice reach
    all names of a file.
    """

    reads = frozenset({"get", "list"})
    writes = frozenset({"put", "append", "splice", "create", "copy", "link", "rename", "delete"})
    initial: Any = _Folder()

    def step(self, state: _Folder, call: Call) -> tuple[bool, _Folder]:
        """Return whether the call's answer is possible in a folder, and the folder after the call."""
        if call.function == "list":
            return _may_list(state, call), state
        files = dict(state.files)
        name = call.arguments[0]
        old = files.get(name)
        match call.function:
            case "get" if old is None:
                return call.answered(None), state
            case "get":
                return not call.known or _may_show(state, files[name], call.result), state
            case "create" if old is not None:
                return call.answered(False), state
            case "put" | "append" | "create" if old is None:
                return _store(state, call, name, _File(call.arguments[1]))
            case _ if old is None:
                return call.answered(False), state
        assert old is not None, "each case of a missing name has returned"
        match call.function:
            case "put":
                return _store(state, call, name, _File(call.arguments[1], None if old.names else old.id))
            case "append":
                return _store(state, call, name, old._replace(value=old.value + call.arguments[1]))
            case "splice":
                return _splice(state, call, old)
            case "copy":
                return _store(state, call, call.arguments[1], _File(old.value))
            case "link":
                return _store(state, call, call.arguments[1], _linked(old, name, call.arguments[1]))
        if call.function == "rename":
            if call.arguments[1] == name:
                return call.answered(True), state
            _enter(files, call.arguments[1], _linked(old, name, call.arguments[1]))
        _remove(files, name)
        return call.answered(True), _Folder(tuple(sorted(files.items())), state.given)

    def shown(self, items: Sequence[SearchItem], ordered: bool) -> CallFacts:  # noqa: ARG002 - in any order
        """Return the hints of the model `names`. They hold only where no value is shared, extended or spliced."""
        if any(item.call.function in ("append", "splice", "copy", "link") for item in items):
            return NOTHING_SHOWN
        facts = shown_of_names([item._replace(call=_without_ids(item.call)) for item in items])
        guards: dict[int, Guard] = {number: partial(_ask_guard, guard) for number, guard in facts.guards.items()}
        return facts._replace(guards=guards)


def _store(folder: _Folder, call: Call, name: str, file: _File) -> tuple[bool, _Folder]:
    """Give a name a file. Return whether the call may have answered its id, and the folder afterwards."""
    given = folder.given
    if call.known:
        if call.result is False or not _may_have(folder, file, call.result):
            return False, folder
        if call.result is not None:
            file = file._replace(id=call.result)
            given |= {call.result}
    files = dict(folder.files)
    _enter(files, name, file)
    return True, _Folder(tuple(sorted(files.items())), given)


def _linked(file: _File, name: str, to: str) -> _File:
    """Return the file under `name` with the further name `to`."""
    return file if name == to else file._replace(names=file.names | {name, to})


def _enter(files: dict[str, _File], name: str, file: _File) -> None:
    """Put a file under a name, and under its other names."""
    if name in files:
        _remove(files, name)
    files.update(dict.fromkeys(file.names or (name,), file))


def _remove(files: dict[str, _File], name: str) -> None:
    """Take a name from its file."""
    file = files.pop(name)
    others = file.names - {name}
    files.update(dict.fromkeys(others, file._replace(names=others if len(others) > 1 else frozenset())))


def _splice(folder: _Folder, call: Call, file: _File) -> tuple[bool, _Folder]:
    """Make a splice. It may always be refused, since another version can have the same value."""
    name, old, kept, size, writes = call.arguments
    if call.known and call.result is False:
        return True, folder
    if file.value != old:
        return not call.known, folder
    value = old[:kept].ljust(size, "\0")
    for start, text in writes:
        value = value[:start] + text + value[start + len(text) :]
    return _store(folder, call, name, file._replace(value=value))


def _may_have(folder: _Folder, file: _File, lasting_id: int | None) -> bool:
    """Return whether an answer may show this id for a file."""
    if file.id is not None:
        return lasting_id == file.id
    if lasting_id is None:
        return not folder.given
    return lasting_id not in folder.given


def _may_show(folder: _Folder, file: _File, shown: Sequence[Any] | None) -> bool:
    """Return whether a value, an id and any count of names in an answer fit a file."""
    if shown is None:
        return False
    value, lasting_id, *count = shown
    return value == file.value and count in ([], [len(file.names) or 1]) and _may_have(folder, file, lasting_id)


def _may_list(folder: _Folder, call: Call) -> bool:
    if not call.known:
        return True
    files = dict(folder.files)
    if [name for name, *_ in call.result] != list(files):
        return False
    return all(_may_show(folder, files[name], shown) for name, *shown in call.result)


def _without_ids(call: Call) -> Call:
    """Return a read as the model `names` has it, and any other call as it is."""
    if call.result is None:
        return call
    if call.function == "get":
        value, *_ = call.result
        return replace(call, result=value)
    if call.function == "list":
        return replace(call, result=tuple([(name, value) for name, value, _ in call.result]))
    return call


def _ask_guard(guard: Guard, folder: _Folder, done: AbstractSet[int]) -> bool:
    """Ask a guard of the model `names`, whose state has only names and values."""
    return guard([(name, file.value) for name, file in folder.files], done)
