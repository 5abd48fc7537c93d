"""`self.log` takes the calls that users of structlog know."""

import asyncio
import io
import json
import logging
import subprocess
import sys
import threading

import pytest
import structlog

from zactor import Actor, ActorFailed, method
from zactor.context import Log
from zactor.logs.capture import chains
from zactor.testing import log_setting


@pytest.fixture(autouse=True)
def with_the_setting(monkeypatch):
    monkeypatch.setattr(log_setting, "is_on", True)
    yield
    structlog.reset_defaults()


class Vault(Actor):
    @method
    async def unlock(self) -> None:
        structlog.contextvars.bind_contextvars(basket=17)
        await self.log.ainfo("trying", name="a")
        await self.sleep(0.1)
        raise KeyError("hunter2")


def fail(stage):
    with pytest.raises(ActorFailed):
        stage.ask(stage.add("vault", Vault), Vault.unlock())
    return stage.logged("handler_failed")[0]


def test_a_failure_has_the_bound_fields(virtual):
    stamper = structlog.processors.TimeStamper("iso")
    structlog.configure([structlog.contextvars.merge_contextvars, stamper, structlog.processors.JSONRenderer()])
    assert fail(virtual)["basket"] == 17


@pytest.mark.parametrize("processor", [lambda *_: {}, lambda *_: 1 / 0])
def test_a_redacted_failure_keeps_its_class(virtual, processor):
    structlog.configure([processor])
    event = fail(virtual)
    assert event["error"] == "vault: KeyError: [redacted]"
    assert "hunter2" not in str(event)


def test_capture_logs_and_caplog_see_an_event(virtual, caplog):
    with structlog.testing.capture_logs() as seen:
        fail(virtual)
    assert seen == [{"event": "trying", "name": "a", "log_level": "info"}]
    assert caplog.messages.count("trying") == len(virtual.logged("trying")) == 1


def test_critical_and_percent_arguments_give_events(virtual, caplog):
    class Printer(Actor):
        def on_start(self) -> None:
            self.log.bind(tray=2).critical("%d pages", 3)
            self.log.info("%(colour)s ink", {"colour": "red"})
            self.log.info("%d pages", "many")
            self.log.info("100%")

    virtual.add("printer", Printer)
    virtual.run(0.1)

    (event,) = virtual.logged("3 pages")
    assert (caplog.records[0].levelname, event["critical"], event["tray"]) == ("ERROR", True, 2)
    assert virtual.logged("red ink")
    assert virtual.logged("100%")


class Till(Actor):
    @method
    def pay(self) -> None:
        structlog.contextvars.bind_contextvars(basket=17)
        self.log.info("card %s", "hunter2", pin="hunter2")
        raise KeyError("hunter2")


def pay(stage, **options):
    class OwnTill(Till, **options):
        pass

    stage.add("till", OwnTill)
    with pytest.raises(ActorFailed):
        stage.ask("till:1" if "keyed" in options else "till", Till.pay())


@pytest.mark.platform
@pytest.mark.parametrize("options", [{}, {"durable": True}, {"durable": True, "keyed": True}])
def test_the_formatter_of_a_file_redacts_but_neither_filters_nor_gets_an_event(virtual, options):
    def redact(_logger, _level, fields):
        return {name: each.replace("hunter2", "*") if isinstance(each, str) else each for name, each in fields.items()}

    stdlib = structlog.stdlib
    handler = logging.StreamHandler(io.StringIO())
    handler.setFormatter(stdlib.ProcessorFormatter(processors=[redact, structlog.processors.KeyValueRenderer()]))
    logger = logging.Logger("own", logging.CRITICAL)
    logger.addHandler(handler)
    chain = [
        structlog.contextvars.merge_contextvars,
        stdlib.ProcessorFormatter.wrap_for_formatter,
    ]
    structlog.configure(chain, logger_factory=lambda *_: logger)

    pay(virtual, **options)

    (failure,) = virtual.logged("handler_failed")
    assert (virtual.logged("card *")[0]["pin"], failure["basket"]) == ("*", 17)
    assert "hunter2" not in str(failure)
    assert handler.stream.getvalue() == ""


def test_a_processor_that_raises_reveals_neither_fields_nor_arguments(virtual):
    structlog.configure([lambda _logger, _level, fields: int(fields["pin"])])

    pay(virtual)

    (event,) = virtual.logged("card %s")
    assert event["log_error"] == "ValueError"
    assert "hunter2" not in str(event)


class Gate(Actor):
    def on_start(self) -> None:
        structlog.contextvars.bind_contextvars(token="tangerine")
        self.log.info("user_entered", pin="hunter2", word="пароль")


def entered(stage):
    stage.add("gate", Gate)
    stage.run(0.1)
    return stage.logged("user_entered")


@pytest.mark.parametrize(
    ("read", "text"),
    [
        (lambda fields: fields["user"], "KeyError('user')"),
        (lambda fields: fields[fields["token"][:5].upper()], "KeyError('[redacted]')"),
        (lambda fields: fields[fields["word"].encode()], "KeyError(b'[redacted]')"),
        (lambda fields: fields[ascii(fields["word"])], "KeyError(\"'[redacted]'\")"),
        (lambda fields: float(fields["pin"]), "ValueError(\"could not convert string to float: '[redacted]'\")"),
    ],
)
def test_the_exception_of_a_processor_keeps_its_text_except_for_values(virtual, read, text):
    structlog.configure([structlog.contextvars.merge_contextvars, lambda _logger, _level, fields: read(fields)])

    assert entered(virtual)[0]["log_error"] == text


def test_filter_by_level_drops_an_event_but_leaves_a_failure_whole(virtual):
    chain = [structlog.stdlib.filter_by_level, structlog.processors.JSONRenderer()]
    structlog.configure(chain, logger_factory=lambda *_: logging.Logger("own", logging.CRITICAL))

    assert fail(virtual)["error"] == "vault: KeyError: 'hunter2'"
    assert not virtual.logged("trying")


@pytest.mark.parametrize("rule", [logging.Filter("audit"), lambda record: vars(record).setdefault("who", "ada")])
def test_a_formatter_may_rely_on_the_filter_of_its_handler(virtual, rule):
    formatter = structlog.stdlib.ProcessorFormatter
    handler = logging.StreamHandler(io.StringIO())
    handler.setFormatter(formatter(structlog.processors.JSONRenderer(), fmt="%(who)s %(message)s"))
    handler.addFilter(rule)
    logger = logging.Logger("own")
    logger.addHandler(handler)
    structlog.configure([formatter.wrap_for_formatter], logger_factory=lambda *_: logger)

    assert entered(virtual)[0]["pin"] == "hunter2"


def test_each_method_of_a_bound_logger_is_there():
    assert {name for name in dir(structlog.make_filtering_bound_logger(0)) if name[0] != "_"} <= set(dir(Log))


@pytest.mark.costly
@pytest.mark.parametrize("is_on", [True, False])
def test_only_the_setting_of_pytest_shows_events_to_caplog(pytester, is_on):
    pytester.makeini("[pytest]\nzactor_logging = true" if is_on else "[pytest]")
    pytester.makepyfile(f"""
        from zactor import Actor
        class Bell(Actor):
            def on_start(self):
                self.log.warning("rung")
        def test_it(virtual, caplog):
            virtual.add("bell", Bell)
            virtual.run(0.1)
            assert ("rung" in caplog.messages) is {is_on}
    """)

    pytester.runpytest_subprocess().assert_outcomes(passed=1)


class Desk(Actor):
    @method
    def serve(self, user: str) -> None:
        self.log.info("mailed", message="pin hunter2", to=user)
        raise KeyError(user)


def served(stage):
    with pytest.raises(ActorFailed):
        stage.ask(stage.add("desk", Desk), Desk.serve("hunter2"))
    return stage.logged("mailed")[0], stage.logged("handler_failed")[0]


def moved(_logger, _level, fields):
    fields["message"] = fields.pop("event")
    return fields


def put_aside(_logger, _level, fields):
    fields["aside"] = {"message": fields.pop("event")}
    return fields


def merged(_logger, _level, fields):
    return fields | fields.pop("aside")


def hidden(_logger, _level, fields):
    return fields | {"message": fields["message"].replace("hunter2", "*")}


def as_elastic(*values):
    return json.dumps(hidden(None, "", moved(*values)), default=repr)


RENDER = structlog.processors.JSONRenderer()
RENAME = structlog.processors.EventRenamer("message")


def configure(processors, *, in_formatter=False):
    if not in_formatter:
        return structlog.configure(processors)
    logger = logging.Logger("own")
    logger.addHandler(logging.StreamHandler(io.StringIO()))
    logger.handlers[0].setFormatter(structlog.stdlib.ProcessorFormatter(processors=processors))
    structlog.configure([structlog.stdlib.ProcessorFormatter.wrap_for_formatter], logger_factory=lambda *_: logger)
    return logger


@pytest.mark.parametrize("in_formatter", [False, True])
@pytest.mark.parametrize(
    "processors",
    [
        [hidden, RENAME, RENDER],
        [RENAME, hidden, RENDER],
        [moved, hidden, RENDER],
        [put_aside, hidden, merged, RENDER],
        [as_elastic],
        [RENAME, as_elastic],
    ],
)
def test_a_name_that_is_moved_to_message_leaves_that_field_and_its_redaction(virtual, processors, in_formatter):
    configure(processors, in_formatter=in_formatter)

    mailed, failure = served(virtual)

    assert (mailed["message"], failure["message"]) == ("pin *", "serve(user='*')")
    assert not virtual.logged("log_fields_removed")


@pytest.mark.parametrize("error", [ValueError, structlog.DropEvent])
def test_a_processor_that_moves_only_known_names_loses_no_event(virtual, error):
    def moved_if_known(logger, level, fields):
        if fields["event"] not in ("mailed", "handler_failed"):
            raise error
        return moved(logger, level, fields)

    configure([moved_if_known, RENDER])

    mailed, failure = served(virtual)

    assert (mailed["to"], mailed["message"], failure["error"]) == ("hunter2", "[redacted]", "desk: KeyError: 'hunter2'")


def test_a_field_that_takes_the_place_of_the_name_is_kept(virtual):
    configure([structlog.processors.EventRenamer("message", replace_by="to"), RENDER])

    mailed, _ = served(virtual)

    assert (mailed["message"], mailed["event_"]) == ("pin hunter2", "hunter2")


def test_a_message_that_a_processor_has_removed_does_not_come_back(virtual):
    configure([lambda _logger, _level, fields: {"event": fields["event"]}, RENAME, RENDER])

    mailed, failure = served(virtual)

    assert ("message" in mailed, failure["message"]) == (False, "[redacted]")


@pytest.mark.parametrize("has_console", [False, True])
def test_the_log_names_a_formatter_that_removes_fields_once_and_its_way_out_works(virtual, has_console):
    logger = configure([lambda _logger, _level, fields: {"event": fields["event"]}, RENDER], in_formatter=True)
    if has_console:
        logger.addHandler(logging.StreamHandler(sys.__stderr__))
        logger.handlers[1].setFormatter(structlog.stdlib.ProcessorFormatter(RENDER))

    mailed, _ = served(virtual)

    warned = [(each["fields"], "console handler" in each["fix"]) for each in virtual.logged("log_fields_removed")]
    assert ("to" in mailed, warned) == ((True, []) if has_console else (False, [(["message", "to"], True)]))


@pytest.mark.parametrize(
    "settings",
    [
        {"processors": [RENDER], "logger_factory": lambda: structlog.PrintLogger()},
        {"processors": [structlog.processors.UnicodeEncoder(), structlog.processors.KeyValueRenderer()]},
    ],
)
def test_a_factory_without_parameters_and_an_encoder_leave_the_fields_as_they_are(virtual, settings):
    structlog.configure(**settings)

    mailed, failure = served(virtual)

    assert (mailed["to"], failure["message"]) == ("hunter2", "serve(user='hunter2')")


class Shop(Actor):
    @method
    async def sell(self, names: list[str]) -> None:
        logger = structlog.get_logger()
        await self.sleep(0.01)
        for name in names:
            await getattr(logger, name)("sold", how=name)
        if hasattr(logger, "alog"):
            await logger.alog(logging.INFO, "counted")


@pytest.mark.parametrize("world", ["virtual", "simulated"])
@pytest.mark.parametrize("wrapper", [None, structlog.stdlib.BoundLogger, structlog.stdlib.AsyncBoundLogger])
def test_a_handler_awaits_the_async_methods_of_structlog(request, zactor_seed, world, wrapper):
    names = ["info", "warning", "error", "critical", "exception"]
    if wrapper is not structlog.stdlib.AsyncBoundLogger:
        names = [f"a{name}" for name in names]
    structlog.configure(wrapper_class=wrapper)

    class OwnShop(Shop):
        async def on_start(self) -> None:
            await getattr(structlog.get_logger(), names[0])("opened")

    stage = request.getfixturevalue(world)
    stage.ask(stage.add("shop", OwnShop), Shop.sell(names))

    assert [each["how"] for each in stage.logged("sold")] == names


def test_a_task_of_asyncio_still_logs_in_a_thread(virtual):
    threads = []
    structlog.configure([lambda *_: threads.append(threading.get_ident()) or "line"])

    asyncio.run(structlog.get_logger().ainfo("outside"))

    assert threads[0] != threading.get_ident()


RESTORED_FINDERS = """\
import sys
from zactor import Actor, method
from zactor.testing.stage import in_virtual_time

class Clerk(Actor):
    @method
    def work(self) -> None:
        import structlog
        structlog.get_logger().info("worked")

finders = list(sys.meta_path)
with in_virtual_time():
    pass
assert "structlog" not in sys.modules
sys.meta_path[:] = finders
with in_virtual_time() as stage:
    stage.ask(stage.add("clerk", Clerk), Clerk.work())
    assert stage.logged("worked")
"""


@pytest.mark.costly
def test_structlog_is_captured_although_a_tool_has_put_earlier_import_finders_back():
    subprocess.run([sys.executable, "-c", RESTORED_FINDERS], check=True)


def test_a_structlog_that_runs_its_processors_otherwise_is_refused(monkeypatch):
    chains._check_fit(structlog)
    monkeypatch.setattr(structlog.BoundLoggerBase, "_process_event", lambda *_given: ((), {}))

    with pytest.raises(ImportError, match="zactor cannot take the events of structlog"):
        chains._check_fit(structlog)
