"""The command line. `main` is its entry, `commands/` has the commands, and the names here serve those of plugins."""

from typing import TYPE_CHECKING

from zactor import moved

if TYPE_CHECKING:
    from zactor.cli.client import TopologyClient, run
    from zactor.cli.common import (
        DEADLINE,
        FAILED,
        INTERRUPTED,
        NOT_RUNNING,
        OK,
        USAGE,
        DirOption,
        JsonOption,
        TimeoutOption,
        TopologyOption,
        print_json,
        print_table,
        say,
    )

moved.lend_names(
    __name__,
    {
        "zactor.cli.common": "DEADLINE FAILED INTERRUPTED NOT_RUNNING OK USAGE DirOption JsonOption"
        " TimeoutOption TopologyOption print_json print_table say",
        "zactor.cli.client": "TopologyClient run",
    },
)

__all__ = [
    "DEADLINE",
    "FAILED",
    "INTERRUPTED",
    "NOT_RUNNING",
    "OK",
    "USAGE",
    "DirOption",
    "JsonOption",
    "TimeoutOption",
    "TopologyClient",
    "TopologyOption",
    "print_json",
    "print_table",
    "run",
    "say",
]
