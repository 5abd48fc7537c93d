"""A node whose author configures `logging` by a dict, with structlog's formatter, a filter and a file."""

import logging
import logging.config
from pathlib import Path

import structlog

from zactor import Actor, Message, on

logging.config.dictConfig(
    {
        "version": 1,
        "formatters": {
            "console": {
                "()": structlog.stdlib.ProcessorFormatter,
                "foreign_pre_chain": [lambda _logger, _method, fields: fields | {"is_foreign": True}],
                "processor": structlog.dev.ConsoleRenderer(),
            }
        },
        "filters": {"healthy": {"()": lambda: lambda record: "health" not in record.getMessage()}},
        "handlers": {
            "console": {"class": "logging.StreamHandler", "formatter": "console", "filters": ["healthy"]},
            "file": {"class": "logging.FileHandler", "filename": Path(__file__).with_name("audit.txt")},
        },
        "root": {"handlers": ["console"], "level": "DEBUG"},
        "loggers": {"audit": {"handlers": ["file"], "propagate": False}},
    }
)
structlog.configure(
    processors=[structlog.stdlib.ProcessorFormatter.wrap_for_formatter], logger_factory=structlog.stdlib.LoggerFactory()
)


class Go(Message[None]):
    pass


class Formatted(Actor):
    @on
    def go(self, _message: Go) -> None:
        structlog.get_logger("app").info("begun", step=1)
        logging.getLogger("driver").debug("connected to %s", "db")
        logging.getLogger("driver").info("health is good")
        logging.getLogger("audit").info("for the file alone")
