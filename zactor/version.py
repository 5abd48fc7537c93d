"""The version of zactor: of this source, also while a process still runs an older one. The package has it from here."""

VERSION = "0.7.0"
