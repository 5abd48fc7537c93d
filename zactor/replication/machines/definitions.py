"""The definition of a typed machine: all that its peers must have in common, apart from the bodies of methods. Pure.

The peers of a group get new code one after the other, and must still apply each entry alike. So no peer goes by its own
code or its own topology. The definition that is *in force* is a part of the replicated state, and an entry of the log
replaces it when all peers want the same new one. Code that cannot act as the definition in force is refused.

This is the scheme of machine versions in RabbitMQ's Ra. The class of each version stands for Ra's module.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

import msgspec

from zactor.errors import UserError
from zactor.kernel.formats.layouts import answer_layout, layout_of
from zactor.kernel.formats.machine_calls import level_of
from zactor.message import encode
from zactor.replication.guards.machine_guard import UnfitCode
from zactor.replication.machines.machine import Machine, class_of_version, description_of, first_attributes
from zactor.replication.messages import BODY_SIZE_MAX
from zactor.system.checksum import crc32c
from zactor.values.secrets.secret import holds_secret
from zactor.values.storing.stored import Unkeepable, dumps, loads
from zactor.values.types.comparing import same
from zactor.values.types.shapes import type_text


class Definition(msgspec.Struct, frozen=True):
    """A machine's `version`, the marks of each command's message and answer, and each attribute's first value.

    `settings` has each attribute whose first value may be changed later, and whether the topology gives that value.
    This is a stored format.
    """

    version: int
    commands: dict[str, str]
    attributes: dict[str, bytes]
    settings: dict[str, bool]

    @property
    def mark(self) -> int:
        """A number above 0 that is equal for equal definitions."""
        return 1 + crc32c(encode(self))


decode_definition = msgspec.msgpack.Decoder(Definition).decode


def definition_of(kind: type[Machine], settings: dict[str, Any]) -> Definition:
    """Return the definition that a peer with this class and these converted settings wants. Raises `UserError`."""
    for name, value in settings.items():
        if holds_secret(value):
            raise UserError(f"the setting {name} of {kind.__name__} is a secret, and would be written into the log")
    attributes = _encoded_attributes(kind, settings)
    if sum(map(len, attributes.values())) > BODY_SIZE_MAX:
        raise UserError(f"{kind.__name__} begins with over {BODY_SIZE_MAX >> 20} MiB of state; fill it by commands")
    for name, again in _encoded_attributes(kind, settings).items():
        if again != attributes.get(name):
            raise UserError(f"{kind.__name__}.{name} begins with another value each time, so the peers would differ")
    are_given = {name: name in settings for name in sorted(description_of(kind).settings)}
    return Definition(kind.__zactor_version__, _commands_of(kind), attributes, are_given)


def _encoded_attributes(kind: type[Machine], settings: dict[str, Any]) -> dict[str, bytes]:
    try:
        attributes = first_attributes(kind, settings)
    except Exception as problem:
        raise UserError(f"{kind.__name__}.__init__ raised {type(problem).__name__}: {problem}") from problem
    encoded = {}
    for name, value in sorted(attributes.items()):
        try:
            encoded[name] = dumps(value)
        except Unkeepable as problem:
            what, _, _ = str(problem).partition(": ")
            fix = "use a plain type such as dict, or annotate a constant as ClassVar"
            raise UserError(f"{kind.__name__}.{name} is a part of the state, but {what}: {fix}") from None
    return encoded


def _commands_of(kind: type[Machine]) -> dict[str, str]:
    commands = {}
    for name, handler in sorted(kind.__zactor_calls__.items()):
        if not level_of(handler.message):
            of_answer = answer_layout(handler.message)
            answer = type_text(handler.message.answer) if of_answer is None else of_answer.mark
            commands[name] = f"{layout_of(handler.message).mark} {answer}"
    return commands


def running_class(kind: type[Machine], definition: Definition, held: Collection[str] = ()) -> type[Machine]:
    """Return the class that acts as a definition: `kind` or a base. Raises `UnfitCode` if the code has no such class.

    `held` names the attributes of a stored state.
    """
    version = definition.version
    running = class_of_version(kind, version)
    if running is None:
        has = f"the group runs version {version}, and {kind.__name__} has version {kind.__zactor_version__}"
        if kind.__zactor_version__ < version:
            raise UnfitCode(f"{has}. An upgrade cannot be undone: deploy the newer code, or restore a backup")
        raise UnfitCode(
            f"{has}. Version {version} runs until all peers have the new code: {new_version(kind, version)}"
        )
    commands = _commands_of(running)
    declared = first_attributes(running, _required_settings(running, definition)) | description_of(running).settings
    changes = [
        *(f"the command {name} is gone" for name in definition.commands if name not in commands),
        *(
            f"a type of {name} has changed"
            for name, mark in definition.commands.items()
            if commands.get(name, mark) != mark
        ),
        *(f"the attribute {name} is gone" for name in held if name in definition.attributes and name not in declared),
        *(f"the attribute {name} is new" for name in declared if name not in definition.attributes),
    ]
    if changes:
        raise UnfitCode(f"{changes[0]} in version {version} of {kind.__name__}: {new_version(kind, version)}")
    return running


def new_version(kind: type[Machine], version: int) -> str:
    """Return the way to change a machine whose group runs `version`."""
    old = f"{kind.__name__}V{version}"
    new = f"class {kind.__name__}({old}, version={max(version + 1, kind.__zactor_version__)})"
    return f"keep that version as it was, under the name {old}, and write the change in `{new}`"


def _required_settings(kind: type[Machine], definition: Definition) -> dict[str, Any]:
    """Return the definition's values of the settings without a default, which an `__init__` may read."""
    required = (name for name, each in description_of(kind).settings.items() if each.default is msgspec.UNSET)
    return {name: loads(definition.attributes[name]) for name in required if name in definition.attributes}


def put_in_force(machine: Machine, kind: type[Machine], old: Definition | None, new: Definition) -> None:
    """Give a machine the attributes, the settings and the class of a new definition. Raises as an `upgrade` does."""
    running = running_class(kind, new)
    state = vars(machine)
    for name, content in new.attributes.items():
        if old is None or name not in old.attributes:
            state.setdefault(name, loads(content))
        elif name in new.settings and name in state and content != old.attributes[name]:
            # A default must not replace what the machine has made of its attribute. An operator's value does.
            is_untouched = same(state[name], loads(old.attributes[name]))
            if is_untouched or new.settings[name]:
                state[name] = loads(content)
    if old is not None:
        for step in reversed(running.__mro__):
            if vars(step).get("__zactor_version__", 0) > machine.__zactor_version__:
                former_version = machine.__zactor_version__
                machine.__class__ = step
                if "upgrade" in vars(step):
                    machine.upgrade(former_version)
    machine.__class__ = running
