"""A node whose author logs to a file, and through a queue to the console, and never imports structlog."""

import logging
import logging.handlers
import queue
import sys
from pathlib import Path

from zactor import Actor, Message, on


class Hiding(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        return super().format(record).replace("1234", "XXXX")


logging.basicConfig(filename=Path(__file__).with_name("filed.txt"), format="%(levelname)s %(message)s")
waiting: queue.Queue[logging.LogRecord] = queue.Queue()
logging.getLogger("queued").addHandler(logging.handlers.QueueHandler(waiting))
logging.getLogger("queued").propagate = False
console = logging.StreamHandler()
console.setFormatter(Hiding())
logging.getLogger("cards").addHandler(console)


class Go(Message[bool]):
    pass


class Filed(Actor):
    @on
    def go(self, _message: Go) -> bool:
        logging.getLogger("app").info("below the level of the file")
        logging.getLogger("app").warning("for both")
        logging.getLogger("cards").info("card 1234")
        logging.getLogger("queued").warning("through a queue")
        listener = logging.handlers.QueueListener(waiting, logging.StreamHandler())
        listener.start()
        listener.stop()
        return "structlog" in sys.modules
