"""A node whose author has structlog render JSON for `logging`, as its manual says."""

import logging
import sys

import structlog

from zactor import Actor, Message, on


def hide(_logger, _method, fields):
    if fields["event"] == "noise":
        raise structlog.DropEvent
    return fields | {"tenant": "acme"} | ({"password": "hidden"} if "password" in fields else {})


logging.basicConfig(format="%(message)s", stream=sys.stdout, level=logging.INFO)
structlog.configure(
    processors=[
        structlog.stdlib.filter_by_level,
        structlog.stdlib.add_log_level,
        structlog.processors.CallsiteParameterAdder([structlog.processors.CallsiteParameter.FUNC_NAME]),
        hide,
        structlog.processors.format_exc_info,
        structlog.processors.EventRenamer("what"),
        structlog.processors.JSONRenderer(),
    ],
    logger_factory=structlog.stdlib.LoggerFactory(),
    wrapper_class=structlog.stdlib.BoundLogger,
    cache_logger_on_first_use=True,
)
log = structlog.get_logger("billing")


class Go(Message[None]):
    pass


class Rendered(Actor):
    @on
    def go(self, _message: Go) -> None:
        log.debug("too_low")
        log.info("noise")
        log.info("login", password="open sesame")
        self.log.info("noise")
        self.log.info("own_login", password="open sesame")
        try:
            raise KeyError("gone")
        except KeyError:
            log.exception("failed")
