"""Finds the classes and functions that a script has stored under the module name `__main__`.

A script that ran its own classes inline named them `__main__.Order` in state and in waiting runs. Today the same file
is the module `shop`, in the script and in each process. Stored data does not say which file `__main__` was. So each
module that a topology names as the home of a kind is a *candidate*. A name means the one candidate that has it.
"""

from __future__ import annotations

import sys
from types import ModuleType

MAIN = "__main__"

candidates: dict[str, ModuleType] = {}
"""The modules of users' kinds in this process, by name. The running script is here once a topology has named it."""


def present_module(module: str) -> str:
    """Return the name that the running script's file has in a topology for `__main__`, and any other name as it is."""
    if module != MAIN:
        return module
    return next((name for name, each in candidates.items() if each is sys.modules.get(MAIN)), MAIN)


def home_of(qualified_name: str) -> ModuleType | None:
    """Return the module that has a class or a function of `__main__` today, or None if that is not certain."""
    name = qualified_name.partition("[")[0].partition(".")[0]
    script = sys.modules.get(MAIN)
    is_of_zactor = (getattr(script, "__package__", None) or "").partition(".")[0] == "zactor"
    if not is_of_zactor and hasattr(script, name):
        return script
    homes = {id(vars(each)[name]): each for each in candidates.values() if name in vars(each)}
    return homes.popitem()[1] if len(homes) == 1 else None


def script_named(module: str) -> ModuleType | None:
    """Return the running script if `import module` would only run the script's file a second time; else None."""
    script = sys.modules.get(MAIN)
    return script if sys.path and getattr(script, "__file__", None) == f"{sys.path[0]}/{module}.py" else None


def with_module(path: str, old: str, new: str) -> str:
    """Return the path of a function, such as `shop.pay`, with the module `new` in place of `old`. Other paths stay."""
    return f"{new}{path.removeprefix(old)}" if path.startswith(f"{old}.") else path
