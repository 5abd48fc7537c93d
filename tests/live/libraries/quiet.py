"""A node whose author wants no INFO."""

import logging

from zactor import Actor

logging.getLogger().setLevel(logging.WARNING)


class Quiet(Actor):
    def on_start(self) -> None:
        logging.getLogger("app").info("not wanted")
        logging.getLogger("app").error("wanted")
